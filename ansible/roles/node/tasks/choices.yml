---
# The active release may reject a choice, so node.yml gets it only together with the new release.
- name: Take the choices for the HTTP API from the inventory
  ansible.builtin.set_fact:
    node_next_file: |
      # Written by ansible. `appliance node --sample` explains it.
      {{ node_chosen | to_nice_yaml(2) }}
  vars:
    node_choices: >-
      {{ appliance_node.http | d({}) | dict2items | selectattr('key', 'in', ['tls', 'open']) | items2dict }}
    node_chosen: "{{ common_host.node_file | from_yaml | combine({'http': node_choices}, recursive=true) }}"
  when: node_choices | length > 0 and node_chosen != common_host.node_file | from_yaml
  no_log: true # an adopted server's parameters may contain secrets
