---
- name: Gather operating system facts
  ansible.builtin.setup:
    gather_subset: ["!all"]
  when: ansible_facts.os_family is undefined

- name: Read the options of an installed Prometheus
  ansible.builtin.slurp:
    src: "{{ item }}"
  loop: ["{{ monitoring_defaults_file }}", /etc/prometheus/prometheus.yml]
  register: monitoring_installed
  failed_when: false
  no_log: true

- name: Check that this host has no other Prometheus, and runs Debian or Ubuntu
  ansible.builtin.assert:
    that: _appliance_debian and (monitoring_is_ours or not monitoring_exists)
    fail_msg: >-
      {{ 'this host has a Prometheus that the playbooks did not set up' if _appliance_debian
         else 'the playbooks install Prometheus only on Debian and Ubuntu' }}:
      set appliance_prometheus to false, and add the job from docs/how-to/monitoring.md to your own configuration
    quiet: true
  vars:
    monitoring_is_ours: >-
      {{ 'Written by pg_appliance.cluster.' in monitoring_installed.results[0].content | d('') | b64decode }}
    monitoring_exists: "{{ monitoring_installed.results | selectattr('content', 'defined') | list | length > 0 }}"

- name: Check that alerts have a destination
  ansible.builtin.assert:
    that: monitoring_alertmanagers | length > 0
    fail_msg: >-
      Prometheus would send its alerts nowhere: set appliance_alertmanager_config to have Alertmanager installed, or
      name yours under alerting.alertmanagers in appliance_prometheus_config
    quiet: true

- name: Run Alertmanager
  ansible.builtin.include_tasks: alertmanager.yml
  when: appliance_alertmanager_config | length > 0

# Before the package, so that the check above recognizes an installation that was interrupted.
- name: Write the options of Prometheus
  ansible.builtin.copy:
    dest: "{{ monitoring_defaults_file }}"
    content: |
      # Written by pg_appliance.cluster.
      TZ=UTC
      ARGS="--config.file={{ monitoring_config_file }} --web.listen-address={{ monitoring_listen }}"
    mode: "0644"
  register: monitoring_options

- name: Install Prometheus
  ansible.builtin.import_role:
    name: pg_appliance.cluster.common
    tasks_from: packages
  vars:
    common_packages: [prometheus]

- name: Configure and start Prometheus
  when: not (ansible_check_mode and monitoring_options is changed)
  block:
    - name: Write the scrape job of each cluster
      ansible.builtin.include_tasks: cluster.yml
      loop: "{{ _appliance_groups.values() | list }}"
      loop_control:
        loop_var: monitoring_members

    # Other inventories may use this host too. Prometheus before 2.43 cannot include files of jobs by itself.
    - name: Find the jobs of all clusters
      ansible.builtin.find:
        paths: ["{{ appliance_monitoring_dir }}/clusters"]
        patterns: [job.yml, exporters.yml]
        recurse: true
      register: monitoring_job_files

    - name: Read the jobs
      ansible.builtin.slurp:
        src: "{{ item }}"
      loop: "{{ monitoring_job_files.files | map(attribute='path') | sort }}"
      register: monitoring_jobs

    - name: Write prometheus.yml
      ansible.builtin.copy:
        dest: "{{ monitoring_config_file }}"
        content: |
          # Written by pg_appliance.cluster.
          {{ monitoring_config | combine(appliance_prometheus_config, recursive=true, list_merge='append')
             | to_nice_yaml(2) }}
        group: prometheus
        mode: "0640"
        validate: promtool check config %s
      vars:
        monitoring_config:
          global: {scrape_interval: 15s, evaluation_interval: 15s}
          rule_files: >-
            {{ [appliance_monitoring_dir ~ '/alerts.yml']
               + monitoring_jobs.results | map(attribute='item') | map('dirname') | unique
                 | product(['/rules.yml']) | map('join') | list }}
          scrape_configs: >-
            {{ monitoring_jobs.results | map(attribute='content') | map('b64decode') | map('from_yaml') | list
               + monitoring_alertmanager_jobs }}
          alerting:
            alertmanagers: "{{ monitoring_own_alertmanager }}"
      diff: false # appliance_prometheus_config may have passwords

    - name: Start Prometheus
      ansible.builtin.systemd_service:
        name: prometheus
        enabled: true
        state: "{{ 'restarted' if monitoring_options is changed else 'started' }}"

    - name: Load the files, and check the result
      ansible.builtin.include_tasks: verify.yml
      when: not ansible_check_mode
