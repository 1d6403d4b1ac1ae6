---
- name: Check the repository directory, and give it to the node's user if it is empty
  pg_appliance.cluster.repository:
    path: "{{ backup_this.repository.path }}"
    owner: "{{ _appliance_owner }}"
    outside: "{{ _appliance_removed }}"
    writable: "{{ _appliance_backup_enabled }}"
  when: backup_this.repository.path is defined

# Another passphrase would stop WAL archiving, and the file may hold the last copy of the old one.
- name: Protect the passphrase of a repository that is in use
  when: backup_this.before == backup_this.repository
  block:
    - name: Read the secrets file
      ansible.builtin.slurp:
        src: "{{ backup_this.secrets_file }}"
      register: backup_old
      failed_when: false
      no_log: true

    - name: Check that the passphrase is unchanged
      ansible.builtin.assert:
        that: backup_was == backup_now
        fail_msg: >-
          {{ backup_this.pass_variable }} differs from the one in {{ backup_this.secrets_file }}, and a repository
          cannot change its passphrase: correct the inventory, or use another repository.
          If that file is wrong, delete it.
        quiet: true
      vars:
        backup_was: "{{ backup_old.content | b64decode | regex_findall('(?m)^cipher_pass.*') }}"
        backup_now: "{{ lookup('template', 'backup.secrets.j2') | regex_findall('(?m)^cipher_pass.*') }}"
      when: backup_old.content is defined

- name: Write the secrets file
  ansible.builtin.template:
    src: backup.secrets.j2
    dest: "{{ backup_this.secrets_file }}"
    owner: "{{ _appliance_owner }}"
    group: "{{ _appliance_owner }}"
    mode: "0600"
  no_log: true
  diff: false

- name: Copy the CA certificates of the S3 endpoint
  ansible.builtin.copy:
    src: "{{ backup_this.ca_source }}"
    dest: "{{ backup_this.ca_file }}"
    mode: "0644"
  when: backup_this.ca_source != ''
