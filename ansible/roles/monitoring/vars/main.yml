---
monitoring_defaults_file: /etc/default/prometheus
monitoring_config_file: "{{ appliance_monitoring_dir }}/prometheus.yml"
# Prometheus has no login, and would publish the metrics that http.open protects.
monitoring_listen: 127.0.0.1:9090
monitoring_alertmanager_listen: 127.0.0.1:9093
monitoring_alertmanager_file: "{{ appliance_monitoring_dir }}/alertmanager.yml"
monitoring_own_alertmanager: >-
  {{ [{'static_configs': [{'targets': [monitoring_alertmanager_listen]}]}] if appliance_alertmanager_config else [] }}
monitoring_alertmanagers: >-
  {{ monitoring_own_alertmanager + appliance_prometheus_config.alerting.alertmanagers | d([]) }}
# Prometheus contacts an Alertmanager only when an alert fires. A scrape tests the same address, TLS and login.
monitoring_alertmanager_jobs: >-
  {%- set jobs, only_for_alerts = [], ['api_version', 'timeout', 'path_prefix', 'alert_relabel_configs', 'sigv4'] -%}
  {%- for each in monitoring_alertmanagers -%}
  {%- set shared = each | dict2items | rejectattr('key', 'in', only_for_alerts) | items2dict -%}
  {%- set path = ('/' ~ each.path_prefix | d('') ~ '/metrics') | regex_replace('/+', '/') -%}
  {%- set name = 'appliance:alertmanager:' ~ loop.index -%}
  {%- set _ = jobs.append(shared | combine({'job_name': name, 'metrics_path': path})) -%}
  {%- endfor -%}
  {{ jobs }}

# These describe the cluster whose hosts are monitoring_members. cluster.yml uses them.
monitoring_member: >-
  {{ monitoring_status.results | selectattr('view.quorum', 'defined') | selectattr('view.quorum') | first | d({}) }}
monitoring_node_file: /etc/appliance{{ hostvars[monitoring_member.item] | pg_appliance.cluster.unit_suffix }}/node.yml
monitoring_command: "{{ _appliance_program }} --config {{ monitoring_node_file }} tokens"
monitoring_node: "{{ monitoring_node_read.content | b64decode | from_yaml }}"
monitoring_cluster: "{{ monitoring_member.view.name }}"
monitoring_job: appliance-{{ monitoring_cluster }}
monitoring_cluster_dir: "{{ appliance_monitoring_dir }}/clusters/{{ monitoring_cluster }}"
monitoring_uses_https: "{{ monitoring_node.http.tls | d(false) }}"
monitoring_needs_token: "{{ monitoring_node.http.open | d('monitoring') != 'all' }}"
# The hash separates hosts of the same name in two inventories.
monitoring_token_prefix: >-
  ansible-prometheus-{{
  ((inventory_hostname ~ appliance_address | d(ansible_host) | d('')) | hash('sha256'))[:8] }}-
monitoring_tokens: >-
  {{ monitoring_token_list.stdout | from_json | selectattr('name', 'match', monitoring_token_prefix)
     | map(attribute='id') | list }}
# A token's file is named after its ID, so an interrupted run cannot leave one without the other.
monitoring_stored_tokens: >-
  {{ monitoring_token_files.files | map(attribute='path') | map('basename') | map('splitext') | map('first') | list }}
monitoring_kept_token: "{{ monitoring_stored_tokens | select('in', monitoring_tokens) | sort | first | d('') }}"
monitoring_token: >-
  {{ (monitoring_new_token.stdout | from_json).id if monitoring_new_token.stdout | d('')
     else monitoring_kept_token if monitoring_needs_token else '' }}
# A router chooses its cluster as in _appliance_router_addresses.
monitoring_routers: >-
  {%- set found, clusters = [], _appliance_groups -%}
  {%- for name in groups.routers | d([]) -%}
  {%- set own = hostvars[name] -%}
  {%- set members = clusters.get(own.appliance_citus_group | d(0) | int | string)
                    or clusters.get('cluster ' ~ own.appliance_cluster | d('main')) or clusters.values() | first -%}
  {%- if members == monitoring_members and own.appliance_router_state | d('present') == 'present' -%}
  {%- set _ = found.append(name) -%}
  {%- endif -%}
  {%- endfor -%}
  {{ found }}
