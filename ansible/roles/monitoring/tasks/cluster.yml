---
- name: Get the cluster status
  pg_appliance.cluster.status:
    node_file: /etc/appliance{{ hostvars[item] | pg_appliance.cluster.unit_suffix }}/node.yml
  delegate_to: "{{ item }}"
  loop: "{{ monitoring_members }}"
  register: monitoring_status
  ignore_unreachable: true

- name: Check that a node reports a quorum
  ansible.builtin.assert:
    that: monitoring_member | length > 0 or ansible_check_mode
    fail_msg: "none of {{ monitoring_members | join(', ') }} reports a quorum; run status.yml for details"
    quiet: true

- name: Write the cluster's files
  ansible.builtin.include_tasks: job.yml
  when: monitoring_member | length > 0
