---
- name: Check that the release is compatible with this cluster, and keeps its protections
  when: appliance_guard | bool and not (ansible_check_mode and node_next_file is defined)
  block:
    - name: Write the node.yml that the release will get
      ansible.builtin.copy:
        dest: "{{ _appliance_file }}.next"
        content: "{{ node_next_file }}"
        mode: "0600"
      diff: false
      changed_when: false
      when: node_next_file is defined

    - name: Run the release's check
      ansible.builtin.command: >-
        {{ node_release.path }}/bin/appliance --config {{ _appliance_file }}{{ '.next' * (node_next_file is defined) }}
        upgrade check
      changed_when: false
  always:
    - name: Remove that node.yml
      ansible.builtin.file:
        path: "{{ _appliance_file }}.next"
        state: absent
      changed_when: false
      when: node_next_file is defined
