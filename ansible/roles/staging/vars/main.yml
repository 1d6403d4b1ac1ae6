---
staging_mask: "{{ [inventory_dir, appliance_staging_mask | expanduser] | path_join }}"
