---
# The inventory does not say whether an existing cluster serves HTTPS.
- name: Read a member's node.yml
  ansible.builtin.slurp:
    src: "{{ monitoring_node_file }}"
  delegate_to: "{{ monitoring_member.item }}"
  register: monitoring_node_read
  no_log: true

- name: Create the cluster's directory
  ansible.builtin.file:
    path: "{{ monitoring_cluster_dir }}"
    state: directory
    mode: "0755"

# Prometheus trusts the CA, so a member's renewed certificate needs no change here.
- name: Trust the cluster's CA
  when: monitoring_uses_https | bool
  block:
    - name: Read the CA certificates
      ansible.builtin.slurp:
        src: >-
          {{ monitoring_node.state_dir ~ '/server-tls/ca.crt' if monitoring_node.tls.server_ca is defined
             else monitoring_node.tls.ca }}
      delegate_to: "{{ monitoring_member.item }}"
      register: monitoring_authority

    - name: Write the CA certificates
      ansible.builtin.copy:
        dest: "{{ monitoring_cluster_dir }}/ca.crt"
        content: "{{ monitoring_authority.content | b64decode }}"
        mode: "0644"

- name: List the cluster's API tokens
  ansible.builtin.command: "{{ monitoring_command }} list -o json"
  delegate_to: "{{ monitoring_member.item }}"
  register: monitoring_token_list
  changed_when: false
  check_mode: false

- name: Find the tokens that this host has
  ansible.builtin.find:
    paths: ["{{ monitoring_cluster_dir }}"]
    patterns: ["*.token"]
  register: monitoring_token_files

- name: Get a token that can only read
  ansible.builtin.command: >-
    {{ monitoring_command }} create {{ monitoring_token_prefix }}{{ now().timestamp() | int }} --scope read -o json
  delegate_to: "{{ monitoring_member.item }}"
  register: monitoring_new_token
  changed_when: true
  failed_when: false
  when: monitoring_needs_token | bool and monitoring_kept_token == '' and not ansible_check_mode
  no_log: true

- name: Report why the cluster gave no token
  ansible.builtin.fail:
    msg: "{{ monitoring_new_token.stderr }}"
  when: monitoring_new_token.rc | d(0) != 0

- name: Write the token
  ansible.builtin.copy:
    dest: "{{ monitoring_cluster_dir }}/{{ monitoring_token }}.token"
    content: "{{ (monitoring_new_token.stdout | from_json).token }}"
    group: prometheus
    mode: "0640"
  when: monitoring_new_token.rc is defined
  no_log: true
  diff: false

- name: Write the scrape jobs, and the alert rules for missing hosts
  ansible.builtin.template:
    src: "{{ item }}.j2"
    dest: "{{ monitoring_cluster_dir }}/{{ item }}"
    mode: "0644"
  loop: [job.yml, exporters.yml, rules.yml]

- name: Revoke the tokens that this host no longer uses
  ansible.builtin.command: "{{ monitoring_command }} revoke {{ item }} --yes"
  delegate_to: "{{ monitoring_member.item }}"
  loop: "{{ monitoring_tokens | reject('eq', monitoring_token) | list }}"
  changed_when: true

- name: Delete the files of those tokens
  ansible.builtin.file:
    path: "{{ monitoring_cluster_dir }}/{{ item }}.token"
    state: absent
  loop: "{{ monitoring_stored_tokens | reject('eq', monitoring_token) | list }}"

- name: Record the job, whose targets are checked later
  ansible.builtin.set_fact:
    monitoring_own_jobs: "{{ monitoring_own_jobs | d([]) + [monitoring_job, monitoring_job ~ '-exporters'] }}"
