---
haproxy_node: "{{ inventory_hostname if inventory_hostname in groups.nodes else groups.nodes[0] }}"
