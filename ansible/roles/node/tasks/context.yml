---
- name: Get the URLs of the members
  pg_appliance.cluster.status:
    node_file: "{{ _appliance_file }}"
    wait_for: "{{ 'nothing' if ansible_check_mode else 'members' }}"
  register: node_context

- name: Save the context
  when: node_urls | length > 0
  vars:
    node_urls: "{{ node_context.view.members | d([]) | map(attribute='api_url') | select | sort }}"
  block:
    - name: Read the CA certificates, which verify HTTPS
      ansible.builtin.slurp:
        src: >-
          {{ appliance_state_dir ~ '/server-tls/ca.crt' if appliance_node.tls.server_ca is defined
             else appliance_node.tls.ca | d(_appliance_tls ~ '/ca.crt') }}
      register: node_context_ca
      when: node_urls | select('match', 'https:') is any

    - name: Write contexts.toml on the controller
      pg_appliance.cluster.context:
        name: "{{ appliance_context_name or appliance_cluster }}"
        urls: "{{ node_urls }}"
        ca: "{{ node_context_ca.content | d('') | b64decode }}"
