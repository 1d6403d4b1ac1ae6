---
- name: Find the current primary and standbys
  ansible.builtin.import_playbook: parts/roles.yml

- name: Decide what the upgrade has to do
  hosts: nodes_asked
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Check that the release supports major upgrades
      ansible.builtin.assert:
        that: found.view.upgrade is defined
        fail_msg: this release of pg-appliance cannot upgrade PostgreSQL; run upgrade_appliance.yml first
        quiet: true

    - name: Check that this is not a Citus group
      ansible.builtin.assert:
        that: not _appliance_citus
        fail_msg: install the new PostgreSQL and Citus, and run `appliance upgrade postgres` at the coordinator
        quiet: true

    - name: Check that one cluster is selected
      ansible.builtin.assert:
        that: ansible_play_hosts | length == 1
        fail_msg: a major upgrade handles one cluster at a time; select it with --limit
        quiet: true

    - name: Wait for the operation of an interrupted run
      ansible.builtin.command: >-
        {{ _appliance_command }} operations wait {{ found.view.upgrade.operation | quote }}
        {{ _appliance_timeout | join or '--timeout=7d' }}
      changed_when: false
      when:
        - appliance_upgrade_step != 'rollback'
        - found.view.upgrade is not none
        - found.view.upgrade.phase not in ['unfinished', 'finish']

    - name: Get the cluster status
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
        wait_for: members
      register: before

    - name: Prepare a new upgrade
      when:
        - appliance_upgrade_step in ['check', 'upgrade']
        - before.major == 0 or before.major != appliance_upgrade_to | int
      block:
        - name: Check that appliance_upgrade_to names a later version
          ansible.builtin.assert:
            that: appliance_upgrade_to | int > before.major
            fail_msg: >-
              set -e appliance_upgrade_to=MAJOR to a version later than {{ before.major or 'the current one' }};
              to undo an unfinished upgrade, set -e appliance_upgrade_step=rollback
            quiet: true

        - name: Check cluster health before making changes
          ansible.builtin.import_role:
            name: pg_appliance.cluster.node
            tasks_from: guard

        - name: Select the hosts that need the new version
          ansible.builtin.add_host:
            name: "{{ item }}"
            groups: nodes_upgrading
          loop: "{{ groups.nodes_primary | d([]) + groups.nodes_standby | d([]) }}"
          changed_when: false

- name: Install the new version next to the running one
  hosts: "{{ groups.nodes_upgrading | d(['!all']) }}"
  become: true
  gather_subset: ["!all"]
  any_errors_fatal: true
  vars:
    _appliance_new_major: "{{ appliance_upgrade_to }}"
  tasks:
    - name: Install the packages
      ansible.builtin.import_role:
        name: pg_appliance.cluster.postgres
        tasks_from: new_major

    - name: Provide the commit wait module
      ansible.builtin.import_role:
        name: pg_appliance.cluster.node
        tasks_from: commit_wait

# The operation continues if this run is interrupted.
- name: Upgrade PostgreSQL, or finish or roll back the upgrade
  hosts: nodes_asked
  become: true
  gather_facts: false
  roles: [pg_appliance.cluster.appliance]
  tasks:
    - name: Run appliance upgrade postgres
      pg_appliance.cluster.operation:
        node_file: "{{ _appliance_file }}"
        argv: "{{ ['upgrade', 'postgres', '--reason=ansible'] + _appliance_timeout + arguments }}"
      vars:
        arguments: "{{ steps[step] | flatten | select | list }}"
      check_mode: "{{ ansible_check_mode or appliance_upgrade_step == 'check' }}"
      changed_when: appliance_upgrade_step != 'check'
      when: due[step] and not uninstalled
      register: result

    - name: Show the checks or the result
      ansible.builtin.debug:
        msg: >-
          {{ checks | map(attribute='candidate') | zip(checks | map(attribute='detail')) | map('select')
             | map('join', ': ') | list + [result.answer.message] }}
      vars:
        checks: "{{ result.answer.checks | d([]) }}"
      when: result is not skipped

    - name: Report that the cluster's checks need the packages
      ansible.builtin.debug:
        msg: the new version is not installed; -e appliance_upgrade_step=check without --check installs and rehearses it
      when: uninstalled

    - name: Get the cluster status
      pg_appliance.cluster.status:
        node_file: "{{ _appliance_file }}"
      register: after

    - name: Show the remaining manual steps
      ansible.builtin.debug:
        msg: "the cluster runs PostgreSQL {{ after.major }}; {{ unfinished if waits else ended }}"
      vars:
        waits: "{{ after.view.upgrade.phase | d('') == 'unfinished' }}"
        unfinished: run this playbook with -e appliance_upgrade_step=finish or rollback
        ended: appliance_postgres_version and appliance_config must match it before you run site.yml
      when: after.major > 0 and not ansible_check_mode and appliance_upgrade_step != 'check'
  vars:
    step: "{{ 'upgrade' if appliance_upgrade_step == 'check' else appliance_upgrade_step }}"
    due:
      upgrade: "{{ groups.nodes_upgrading is defined }}"
      finish: "{{ before.view.upgrade is not none }}"
      rollback: true
    steps:
      upgrade:
        - --to={{ appliance_upgrade_to }}
        - "{{ '--keep-back=' ~ appliance_upgrade_keep_back if appliance_upgrade_keep_back else '' }}"
        - "{{ '--max-stop=' ~ appliance_upgrade_max_stop if appliance_upgrade_max_stop else '' }}"
        - "{{ [appliance_upgrade_set] | flatten | map('regex_replace', '^', '--set=') | list }}"
        - "{{ '--update-extensions' if appliance_upgrade_extensions | bool else '' }}"
        - "{{ '--keep-current' if appliance_upgrade_keep_current | bool else '' }}"
      finish: [--finish]
      rollback: [--rollback, "{{ '--allow-data-loss' if appliance_upgrade_allow_data_loss | bool else '' }}"]
    uninstalled: >-
      {{ ansible_check_mode and groups.nodes_upgrading | d([]) | map('extract', hostvars)
         | map(attribute='postgres_new.stat.exists', default=true) is not all }}
