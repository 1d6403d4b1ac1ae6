---
# argument_specs looks at the variables that it knows; a misspelt one would leave the default in force, unnoticed.
- name: Check that every variable is known
  ansible.builtin.assert:
    that: _appliance_unknown | length == 0
    fail_msg: "there is no variable {{ _appliance_unknown | join(', ') }}: see roles/appliance/meta/argument_specs.yml"
    quiet: true
  vars:
    _appliance_specs: "{{ lookup('file', role_path ~ '/meta/argument_specs.yml') | from_yaml }}"
    _appliance_unknown: >-
      {{ query('varnames', '^appliance_') | difference(_appliance_specs.argument_specs.main.options | list) }}
