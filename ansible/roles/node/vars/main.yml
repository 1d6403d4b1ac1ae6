---
# Of the hosts in this play: who has the authority's key; who answered for a cluster that has data.
node_holders: >-
  {{ ansible_play_hosts | zip(ansible_play_hosts | map('extract', hostvars, ['common_host', 'has_authority']))
     | selectattr(1) | map('first') | list }}
node_members: >-
  {{ ansible_play_hosts | map('extract', hostvars, ['node_before', 'view']) | select
     | selectattr('system_identifier') | selectattr('quorum') | list }}
