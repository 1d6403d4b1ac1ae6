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
  ansible.builtin.command: date --utc +%Y-%m-%dT%H:%M:%S
  register: monitoring_reloaded
  changed_when: false

- name: Check that Prometheus scrapes every member
  when: appliance_guard | bool
  vars:
    monitoring_targets: >-
      {{ monitoring_scrapes.json.data.activeTargets | d([]) | selectattr('scrapePool', 'in', monitoring_own_jobs)
         | list }}
    # An earlier scrape proves nothing about the new files. The service prints its times in UTC.
    monitoring_scraped: >-
      {{ monitoring_targets | selectattr('health', 'eq', 'up')
         | selectattr('lastScrape', 'gt', monitoring_reloaded.stdout) | list }}
  block:
    - name: Wait for a scrape of every member
      ansible.builtin.uri:
        url: http://{{ monitoring_listen }}/api/v1/targets
        use_proxy: false
      register: monitoring_scrapes
      until: monitoring_scraped | length >= groups.nodes | length
      retries: 30
      delay: 3
  rescue:
    - name: Report why Prometheus cannot scrape
      ansible.builtin.fail:
        msg: >-
          {{ ['Prometheus has scraped ' ~ monitoring_scraped | length ~ ' of ' ~ groups.nodes | length ~ ' members']
             + monitoring_targets | map(attribute='lastError') | select | list }}
