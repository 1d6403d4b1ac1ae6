---
- name: Check the inventory
  ansible.builtin.import_playbook: parts/inventory.yml

- name: Install and start the nodes beside the running servers
  hosts: nodes
  become: true
  any_errors_fatal: true
  gather_subset: ["!all"]
  pre_tasks:
    - name: Check that the old manager is named
      ansible.builtin.assert:
        that: appliance_adopt_from != 'none' and not ansible_check_mode
        fail_msg: set appliance_adopt_from; instead of --check, use the default appliance_adopt_step=check
        quiet: true

    - name: Check that this is not a Citus group
      ansible.builtin.assert:
        that: not _appliance_citus
        fail_msg: a Citus group cannot be adopted; remove appliance_citus_group
        quiet: true
  roles:
    - role: pg_appliance.cluster.appliance
    - role: pg_appliance.cluster.common
      when: installs
    - role: pg_appliance.cluster.postgres
      when: installs and _appliance_data and appliance_adopt_source == ''
    - role: pg_appliance.cluster.node
      node_adopts: true
      when: installs
  vars:
    installs: "{{ appliance_adopt_step in ['check', 'adopt'] }}"

- name: Run the steps of the adoption
  hosts: nodes
  become: true
  any_errors_fatal: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Check that the servers can be adopted
      when: appliance_adopt_step in ['check', 'adopt']
      block:
        - name: Wait until all members have registered
          pg_appliance.cluster.status:
            node_file: "{{ _appliance_file }}"
            wait_for: members
            timeout: 60
          register: found

        - name: Run the checks
          ansible.builtin.command: "{{ _appliance_command }} adopt --dry-run {{ accepts }}"
          when: first and found.view.system_identifier == ''
          register: checked
          changed_when: false

        - name: Show the checks and what happens to each setting
          ansible.builtin.debug:
            msg: "{{ checked.stdout_lines }}"
          when: checked is not skipped

    - name: Retire the old manager, or return to it
      when: appliance_adopt_step in ['adopt', 'undo']
      block:
        - name: Check that the node has not left already
          ansible.builtin.stat:
            path: /etc/appliance/node.yml
          register: file

        # A host refuses until the primary's is done.
        - name: Run the step on the primary's host and the hosts after it
          ansible.builtin.command: "{{ _appliance_command }} adopt {{ step }} --yes"
          when: file.stat.exists
          throttle: 1
          register: early
          changed_when: early.rc == 0 and 'no old manager' not in early.stdout
          failed_when: early.rc != 0 and '(adopt.order)' not in early.stderr

        - name: Run the step on the remaining hosts
          ansible.builtin.command: "{{ _appliance_command }} adopt {{ step }} --yes"
          when: early.rc | d(0) != 0
          throttle: 1
          register: late
          changed_when: true

        - name: Show the warnings of the undo
          ansible.builtin.debug:
            msg: "{{ said.splitlines() }}"
          when: "appliance_adopt_step == 'undo' and 'warning:' in said"
          vars:
            said: "{{ late.stderr | d(early.stderr | d('')) }}"

    - name: Restart the servers under their guards
      ansible.builtin.command: "{{ _appliance_command }} adopt --yes {{ _appliance_timeout | join }} {{ accepts }}"
      when: first and appliance_adopt_step == 'adopt' and found.view.system_identifier == ''
      changed_when: true

    - name: Finish the adoption
      ansible.builtin.command: "{{ _appliance_command }} adopt finish --yes"
      when: first and appliance_adopt_step == 'finish'
      register: finished
      changed_when: finished.rc == 0
      failed_when: finished.rc != 0 and '(adopt.not_begun)' not in finished.stderr

    - name: Show what is left to remove
      ansible.builtin.debug:
        msg: "{{ finished.stdout_lines }}"
      when: finished.rc | d(1) == 0

    - name: Flush changes to disk
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: sync
  vars:
    first: "{{ inventory_hostname == _appliance_play_members[0] }}"
    accepts: "{{ appliance_adopt_accept | map('quote') | map('regex_replace', '^', '--accept=') | join(' ') }}"
    step: "{{ 'undo' if appliance_adopt_step == 'undo' else 'release ' ~ accepts }}"
