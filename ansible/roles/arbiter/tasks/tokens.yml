---
- name: Get the status of both sites
  pg_appliance.cluster.status:
  delegate_to: "{{ item }}"
  loop: "{{ groups.nodes + groups.peer_site | d([]) }}"
  register: arbiter_status
  ignore_unreachable: true

- name: Check that two linked sites answer
  ansible.builtin.assert:
    that:
      - arbiter_sites | length == 2
      - arbiter_sites[0].view.site.peer == arbiter_sites[1].view.name
    fail_msg: >-
      the groups `nodes` and `peer_site` must list two sites that are linked to each other and have a quorum;
      found: {{ arbiter_sites | map(attribute='view.name') | join(', ') or 'none' }}
    quiet: true

- name: Read the arbiter's certificates, without its key
  ansible.builtin.command:
    argv: [awk, "/BEGIN CERTIFICATE/,/END CERTIFICATE/", "{{ arbiter_state_dir }}/identity.pem"]
    strip_empty_ends: false
  register: arbiter_certificates
  changed_when: false
  failed_when: false
  check_mode: false

- name: Look for arbiter.yml
  ansible.builtin.stat:
    path: "{{ arbiter_file }}"
    get_checksum: false
  register: arbiter_found

- name: Read arbiter.yml
  ansible.builtin.slurp:
    src: "{{ arbiter_file }}"
  register: arbiter_read
  when: arbiter_found.stat.exists
  no_log: true

- name: Report that the arbiter needs new tokens
  ansible.builtin.debug:
    msg: the sites have no links to this arbiter at {{ arbiter_address }}, or it has lost its key or its tokens
  changed_when: true
  when: not arbiter_linked

- name: Get a token from each site
  ansible.builtin.command: "{{ _appliance_command }} link invite {{ inventory_hostname }} --arbiter -o json"
  delegate_to: "{{ item }}"
  loop: "{{ [] if arbiter_linked or ansible_check_mode else arbiter_sites | map(attribute='item') | list }}"
  register: arbiter_invitations
  changed_when: true
  failed_when: false
  no_log: true

- name: Report why a site gave no token
  ansible.builtin.fail:
    msg: "{{ arbiter_errors | join('; ') }}"
  vars:
    arbiter_errors: "{{ arbiter_invitations.results | d([]) | selectattr('rc') | map(attribute='stderr') | list }}"
  when: arbiter_errors | length > 0

- name: Write arbiter.yml
  ansible.builtin.copy:
    dest: "{{ arbiter_file }}"
    content: |
      # Written by ansible. `appliance arbiter --sample` explains it.
      # The next run compares these links with those of the sites: {{ arbiter_ids | sort | join(' ') }}
      {{ arbiter_settings | to_nice_yaml(2) }}
    group: appliance-arbiter
    mode: "0640"
    validate: "{{ node_release.path }}/bin/appliance arbiter --check --config %s"
  vars:
    arbiter_new: "{{ arbiter_invitations.results | d([]) | map(attribute='stdout') | map('from_json') | list }}"
    arbiter_ids: "{{ arbiter_links if arbiter_linked else arbiter_new | map(attribute='id') | list }}"
    arbiter_settings:
      name: "{{ inventory_hostname }}"
      address: "{{ arbiter_address }}"
      listen: "{{ '[::]' if ':' in arbiter_host else '0.0.0.0' }}:{{ appliance_arbiter_port }}"
      state_dir: "{{ arbiter_state_dir }}"
      tokens: "{{ arbiter_before.tokens if arbiter_linked else arbiter_new | map(attribute='token') | list }}"
  when: arbiter_linked or not ansible_check_mode
  no_log: true
  diff: false
