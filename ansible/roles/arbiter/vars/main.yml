---
arbiter_file: /etc/appliance/arbiter.yml
arbiter_state_dir: /var/lib/appliance-arbiter
arbiter_host: "{{ _appliance_linked_addresses[inventory_hostname] }}"
arbiter_address: "{{ '[' ~ arbiter_host ~ ']' if ':' in arbiter_host else arbiter_host }}:{{ appliance_arbiter_port }}"
# For each linked site, the result from one host that reports a quorum.
arbiter_sites: >-
  {{ arbiter_status.results | selectattr('view.site.peer', 'defined') | selectattr('view.quorum')
     | groupby('view.name') | map('last') | map('first') | list }}
# The IDs of the links that the sites have to this arbiter with its present key.
arbiter_links: >-
  {{ arbiter_sites | map(attribute='view.links') | flatten | selectattr('kind', 'eq', 'arbiter')
     | selectattr('peer', 'eq', inventory_hostname) | rejectattr('state', 'eq', 'invited')
     | selectattr('ca', 'in', arbiter_certificates.stdout | d('')) | map(attribute='id') | list }}
arbiter_text: "{{ arbiter_read.content | d('') | b64decode }}"
arbiter_before: "{{ arbiter_text | from_yaml or {} }}"
# The tokens stay valid while the arbiter keeps its address, and both sites have the links that they made.
arbiter_linked: >-
  {{ arbiter_before.address | d('') == arbiter_address
     and arbiter_links | select('in', arbiter_text) | list | length == 2 }}
