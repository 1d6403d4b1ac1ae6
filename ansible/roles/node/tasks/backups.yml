---
- name: List the stanzas of this cluster
  pg_appliance.cluster.stanzas:
    cluster: "{{ appliance_staging_of or appliance_cluster }}"
    state_dir: "{{ appliance_state_dir }}"
    owner: "{{ _appliance_owner }}"
    program: "{{ appliance_node.backup.program | d('pgbackrest') }}"
    target_time: "{{ appliance_restore_repo_target_time if _appliance_restores | d(false) else '' }}"
  register: node_backups

- name: Warn before an empty cluster is created beside its backups
  when: not _appliance_restores | d(false) and (node_backups.stanzas | length > 0 or node_backups.problem != '')
  block:
    # Without a terminal, Ansible would not print the prompt of the pause.
    - name: Show the warning
      ansible.builtin.debug:
        msg: >-
          WARNING: this run creates an EMPTY database, although
          {{ 'the repository may have backups of this cluster, and cannot be read: ' ~ node_backups.problem
             if node_backups.problem else 'the repository has backups of this cluster: ' ~ node_stanza_summaries }}.
          To restore the data, abort now and run restore.yml. The backups are kept in any case.

    - name: Leave time to abort
      ansible.builtin.pause:
        seconds: 30

- name: Choose the backups to restore
  when: _appliance_restores | d(false)
  block:
    # The newest of several stanzas can be that of an empty cluster, or of a test copy.
    - name: Check that there is one stanza to restore
      ansible.builtin.assert:
        that: appliance_restore_stanza != '' or node_backups.stanzas | length == 1
        fail_msg: >-
          {{ 'the repository cannot be read: ' ~ node_backups.problem if node_backups.problem
             else 'set appliance_restore_stanza to one of ' ~ node_stanza_summaries if node_backups.stanzas
             else 'the repository has no backup of the cluster ' ~ (appliance_staging_of or appliance_cluster)
                  ~ '; check its location, or set appliance_restore_stanza or appliance_restore_repo_target_time' }}
        quiet: true

    - name: Plan the restore
      ansible.builtin.command:
        argv: >-
          {{ [_appliance_program, '--config', _appliance_file, 'bootstrap', '--dry-run'] + node_restore_arguments }}
      register: node_restore_plan
      changed_when: false
      failed_when: false
      no_log: true

    - name: Report why the restore is refused
      ansible.builtin.fail:
        msg: "{{ node_restore_plan.stderr_lines + node_restore_plan.stdout_lines }}"
      when: node_restore_plan.rc != 0

    - name: Show the plan
      ansible.builtin.debug:
        msg: "{{ node_restore_plan.stdout_lines[:-1] }}"
