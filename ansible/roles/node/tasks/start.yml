---
- name: Check whether this host has been a member
  ansible.builtin.stat:
    path: "{{ appliance_node.raft.dir | d(appliance_state_dir ~ '/raft') }}/journal"
    get_checksum: false
  register: node_journal

# A host that replaces another needs a token too, because the name is bound to the key of the old host.
- name: Join the existing cluster
  when:
    - node_members | length > 0 and not ansible_check_mode
    - inventory_hostname not in node_members[0].raft.members or not node_journal.stat.exists or node_refused | bool
  block:
    - name: Get a join token from a member
      ansible.builtin.command: >-
        {{ _appliance_program }}
        --config /etc/appliance{{ hostvars[node_members[0].node] | d({}) | pg_appliance.cluster.unit_suffix }}/node.yml
        members add {{ inventory_hostname }} --role {{ appliance_role }} --valid-for 10min --output json
      delegate_to: "{{ node_members[0].node | d(inventory_hostname) }}"
      register: node_invitation
      changed_when: true
      failed_when: false
      no_log: true

    - name: Join the cluster with the token
      ansible.builtin.command:
        cmd: >-
          {{ node_release.path }}/bin/appliance --config {{ _appliance_file }} join --token -
          --host {{ _appliance_names | join(' --host ') }}
        stdin: "{{ (node_invitation.stdout | from_json).token }}"
      register: node_joined
      when: node_invitation.rc == 0
      throttle: 1
      changed_when: true
      failed_when: false
      no_log: true

    - name: Report why the node could not join
      ansible.builtin.fail:
        msg: "{{ node_joined.stderr | d(node_invitation.stderr) }}"
      when: node_joined.rc | d(1) != 0

- name: Run the release
  ansible.builtin.import_tasks: run.yml
