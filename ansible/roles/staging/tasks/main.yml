---
- name: Write the script that prepares each new copy
  ansible.builtin.template:
    src: staging.sh.j2
    dest: "{{ _appliance_staging_script }}"
    mode: "0755"

- name: Write the masking file
  ansible.builtin.copy:
    src: "{{ staging_mask }}"
    dest: "{{ _appliance_etc }}/staging-mask.sql"
    group: "{{ _appliance_owner }}"
    mode: "0640"
  diff: false
  when: appliance_staging_mask != ''
