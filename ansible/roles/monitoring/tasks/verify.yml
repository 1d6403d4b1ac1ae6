---
- name: Wait until Prometheus is ready
  ansible.builtin.uri:
    url: http://{{ monitoring_listen }}/-/ready
    use_proxy: false
  register: monitoring_ready
  until: monitoring_ready.status == 200
  retries: 60
  delay: 2

# On every run, because an interrupted one may have written files without loading them. A reload loses no data.
- name: Reload Prometheus
  ansible.builtin.systemd_service:
    name: prometheus
    state: reloaded
  changed_when: false

- name: Wait until Prometheus has accepted the files
  ansible.builtin.uri:
    url: http://{{ monitoring_listen }}/api/v1/status/runtimeinfo
    use_proxy: false
  register: monitoring_runtime
  until: monitoring_runtime.json.data.reloadConfigSuccess | d(false)
  retries: 5
  delay: 2

- name: Read this host's clock
  ansible.builtin.command: date --utc '+%Y-%m-%dT%H:%M:%S%n%s'
  register: monitoring_reloaded
  changed_when: false

- name: Check that Prometheus scrapes every member and exporter
  when: appliance_guard | bool
  vars:
    monitoring_targets: >-
      {{ monitoring_scrapes.json.data.activeTargets | d([]) | selectattr('scrapePool', 'in', monitoring_own_jobs)
         | list }}
    # An earlier scrape proves nothing about the new files. The service prints its times in UTC.
    monitoring_scraped: >-
      {{ monitoring_targets | selectattr('health', 'eq', 'up')
         | selectattr('lastScrape', 'gt', monitoring_reloaded.stdout_lines[0]) | list }}
  block:
    - name: Wait for a scrape of every member
      ansible.builtin.uri:
        url: http://{{ monitoring_listen }}/api/v1/targets
        use_proxy: false
      register: monitoring_scrapes
      until: monitoring_scraped | length >= [groups.nodes | length, monitoring_targets | length] | max
      retries: 30
      delay: 3
  rescue:
    - name: Report why Prometheus cannot scrape
      ansible.builtin.fail:
        msg: >-
          {{ ['targets scraped: ' ~ monitoring_scraped | length ~ ' of ' ~ monitoring_targets | length]
             + monitoring_targets | map(attribute='lastError') | select | list }}

- name: Check that Prometheus reaches an Alertmanager
  block:
    - name: Wait for a scrape of an Alertmanager
      ansible.builtin.uri:
        url: http://{{ monitoring_listen }}/api/v1/query?query={{ monitoring_query | urlencode }}
        use_proxy: false
      vars:
        monitoring_query: >-
          timestamp(alertmanager_build_info{job=~"appliance:alertmanager:.+"})
          > {{ monitoring_reloaded.stdout_lines[1] }}
      register: monitoring_reached
      until: monitoring_reached.json.data.result | d([]) | length > 0
      retries: 15
      delay: 3
  rescue:
    - name: Read why
      ansible.builtin.uri:
        url: http://{{ monitoring_listen }}/api/v1/targets
        use_proxy: false
      register: monitoring_scrapes

    - name: Report that alerts would be lost
      ansible.builtin.fail:
        msg: >-
          {{ ['Prometheus reaches no Alertmanager, so its alerts would be lost']
             + monitoring_scrapes.json.data.activeTargets | selectattr('scrapePool', 'match', 'appliance:alertmanager:')
               | map(attribute='lastError') | select | list }}
