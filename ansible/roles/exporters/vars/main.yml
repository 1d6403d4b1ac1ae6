---
exporters_node: "{{ exporters_node_file.content | b64decode | from_yaml }}"
exporters_socket_dir: "{{ exporters_node.postgresql.socket_dir | d(appliance_state_dir ~ '/run') }}"
exporters_postgres_port: "{{ exporters_node.postgresql.listen.rpartition(':')[2] }}"
# PostgreSQL 17 has changed pg_stat_bgwriter. An exporter from before that would cause an error with each scrape.
exporters_outdated: >-
  {%- set help = exporters_help.stdout | d('') ~ exporters_help.stderr | d('') -%}
  {{ help | regex_findall('collector[.](\\w*bgwriter)') | unique
     if _appliance_major | int >= 17 and 'stat_checkpointer' not in help else [] }}
# A standby cluster has the role only if its source has it.
exporters_is_checked: >-
  {{ _appliance_data and appliance_guard | bool and not ansible_check_mode
     and not hostvars[_appliance_play_members[0]].found.view.standby | d(none) }}
