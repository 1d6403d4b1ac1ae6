---
# The parameters of repository.yml. They contain no secrets, which backup.secrets.j2 reads from the inventory.
backup_this: "{{ backup_repositories[backup_name] }}"
backup_repositories:
  first:
    repository: "{{ _appliance_backup_repository }}"
    before: "{{ _appliance_backup_before.repository | d({}) }}"
    secrets_file: "{{ _appliance_backup_secrets }}"
    pass_variable: appliance_backup_cipher_pass
    ca_source: "{{ appliance_backup_s3_ca_file }}"
    ca_file: "{{ _appliance_backup_ca }}"
  second:
    repository: "{{ _appliance_second_repository }}"
    before: "{{ _appliance_backup_before.second.repository | d({}) }}"
    secrets_file: "{{ _appliance_second_secrets }}"
    pass_variable: appliance_backup_second.cipher_pass
    ca_source: "{{ appliance_backup_second.s3_ca_file | d('', true) }}"
    ca_file: "{{ _appliance_second_ca }}"

# Whether this run would remove the section `backup`, or `backup.second`, from node.yml.
backup_removes_first: >-
  {{ not _appliance_wanted.backup and _appliance_backup_before | length > 0 and 'backup' not in appliance_node }}
backup_removes_second: >-
  {{ _appliance_backup_before.second | d({}, true) | length > 0
     and not appliance_node.backup.second | d(_appliance_second_repository) }}
