---
# node_holders: this cluster's hosts in this play that have the CA key.
# node_members: the status from each such host that reports a bootstrapped cluster with a quorum.
node_holders: >-
  {{ _appliance_play_members
     | zip(_appliance_play_members | map('extract', hostvars, ['common_host', 'has_authority']))
     | selectattr(1) | map('first') | list }}
node_members: >-
  {{ _appliance_play_members | map('extract', hostvars, ['node_before', 'view']) | select
     | selectattr('system_identifier') | selectattr('quorum') | list }}
# The sections that `appliance adopt` has written to node.yml. They are kept, unless appliance_node overrides them.
node_present: "{{ common_host.node_file | from_yaml or {} }}"
node_adopted: >-
  {{ node_present | dict2items | selectattr('key', 'in', ['adopt', 'http', 'postgresql', 'tags']) | items2dict
     if 'adopt' in node_present else {} }}
# Whether this host runs `appliance bootstrap`.
node_initializes: >-
  {{ node_met.view.system_identifier == ''
     and inventory_hostname == (node_met.view.members | selectattr('kind', 'eq', 'data') | first).name }}
# The results from those hosts of the other site or the coordinator that report a bootstrapped cluster with a quorum.
node_peers: >-
  {{ node_peer_status.results | d([]) | selectattr('view.quorum', 'defined') | selectattr('view.quorum')
     | selectattr('view.system_identifier') | list }}
# node_refused: this host has no cluster state, and a member with a quorum refuses its key.
node_refused: >-
  {{ node_members | length > 0 and not (node_before.view.system_identifier | d(''))
     and 'needs a join token' in
       (node_members[0].raft.refusals[inventory_hostname] | d('')
        ~ node_before.view.raft.refusals | d({}) | string) }}
node_stanza_summaries: "{{ node_backups.stanzas | map(attribute='summary') | join(', ') }}"
node_restore_arguments: >-
  {{ ['--from-backup', appliance_restore_stanza or node_backups.stanzas[0].name]
     + ['--without-config' if appliance_staging_of else '--keep-passwords']
     + (['--repo-target-time', appliance_restore_repo_target_time] if appliance_restore_repo_target_time else [])
     + appliance_restore_options }}
