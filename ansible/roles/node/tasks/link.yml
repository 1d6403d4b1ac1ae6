---
# Runs only before the bootstrap. So no later run can change which site is the primary site, or restore a removed link.
- name: Get the status of the other site
  pg_appliance.cluster.status:
  delegate_to: "{{ item }}"
  loop: "{{ groups.peer_site | d([]) }}"
  register: node_peer_status
  ignore_unreachable: true

- name: Check that a lost site is not replaced with an empty database
  ansible.builtin.assert:
    that: appliance_cluster not in node_peers | map(attribute='view.site.peer', default='')
    fail_msg: >-
      {{ node_peers[0].view.name | d('') }} is linked to {{ appliance_cluster }}, which has no data: to copy it, pass
      -e appliance_standby_of={{ node_peers[0].view.name | d('') }}
    quiet: true
  when: appliance_standby_of == ''

- name: Link to the other site
  when: appliance_standby_of != '' and node_met.view.site.peer | d('') != appliance_standby_of
  block:
    - name: Check that the other site answers
      ansible.builtin.assert:
        that: node_peers | map(attribute='view.name') | unique | list == [appliance_standby_of]
        fail_msg: >-
          the group `peer_site` must list the running hosts of cluster {{ appliance_standby_of }}, but has
          {{ node_peers | map(attribute='view.name') | unique | join(' and ') or 'no cluster with data and a quorum' }}
        quiet: true

    - name: Get a link token from the other site
      ansible.builtin.command: "{{ _appliance_command }} link invite {{ appliance_cluster }} --valid-for 10min -o json"
      delegate_to: "{{ node_peers[0].item | d(inventory_hostname) }}"
      register: node_link_invitation
      changed_when: true
      failed_when: false
      no_log: true

    - name: Accept the link token
      ansible.builtin.command:
        cmd: "{{ _appliance_command }} link accept - --reason ansible"
        stdin: "{{ (node_link_invitation.stdout | from_json).token }}"
      register: node_linked
      when: node_link_invitation.rc == 0
      changed_when: true
      failed_when: false
      no_log: true

    - name: Report why the sites could not be linked
      ansible.builtin.fail:
        msg: "{{ node_linked.stderr | d(node_link_invitation.stderr) }}"
      when: node_linked.rc | d(1) != 0
