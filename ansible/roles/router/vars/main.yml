---
router_file: /etc/appliance/router.env
router_state_dir: /var/lib/appliance-router
router_current: /opt/pg-appliance/current
# A link to the release that the process has loaded.
router_loaded: /opt/pg-appliance/router
router_present: "{{ appliance_router_state == 'present' }}"
# A node or the arbiter on this machine decides the release.
router_shares: "{{ router_neighbors.stdout != '' }}"
router_member: >-
  {{ router_status.results | selectattr('view.quorum', 'defined') | selectattr('view.quorum') | first | d({}) }}
router_command: >-
  {{ _appliance_program }}
  --config /etc/appliance{{ hostvars[router_member.item] | pg_appliance.cluster.unit_suffix }}/node.yml router
router_roles: "{{ (appliance_router_roles or [appliance_user]) | unique(true) | sort(case_sensitive=true) }}"
# The hash separates hosts of the same name in the inventories of two sites.
router_prefix: >-
  ansible-{{ (inventory_hostname | regex_replace('[^A-Za-z0-9.-]', '_'))[:36]
  }}-{{ ((inventory_hostname ~ _appliance_router_addresses[inventory_hostname]) | hash('sha256'))[:6] }}-
router_before: "{{ dict(router_read.content | d('') | b64decode | regex_findall('(?m)^([A-Z_]+)=(.*)')) }}"
router_tokens: "{{ (router_list.stdout | d('{}') | from_json).tokens | d([]) }}"
router_old_token: "{{ router_tokens | selectattr('id', 'eq', router_before.ROUTER_TOKEN_ID | d('')) | list }}"
# A token holds the CA and the members' addresses. Routers report only in words that these are outdated.
router_needs_new_token: >-
  {{ (router_list.stdout | d('{}') | from_json).routers | d([])
     | selectattr('token', 'eq', router_before.ROUTER_TOKEN_ID | d(''))
     | selectattr('problem', 'search', 'give it a new token$') | list | length > 0 }}
router_keeps_token: >-
  {{ router_old_token | map(attribute='roles') | list == [router_roles] and not router_needs_new_token | bool }}
router_token: >-
  {{ router_invitation.stdout | from_json if router_invitation.stdout is defined
     else {'id': router_before.ROUTER_TOKEN_ID | d(''), 'token': router_before.APPLIANCE_ROUTER_TOKEN | d('')} }}
router_version_command: [env, "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin",
                         "{{ appliance_router_pgbouncer or 'pgbouncer' }}", --version]
router_version_pattern: '[0-9]+[.][0-9.]+'
