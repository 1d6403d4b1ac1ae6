---
# From host to host through the controller, which keeps nothing. The key comes last: who has that, has both.
- name: Read the authority
  ansible.builtin.slurp:
    src: "{{ _appliance_tls }}/{{ item }}"
  loop: [ca.crt, ca.key]
  delegate_to: "{{ node_holder }}"
  register: node_authority
  no_log: true

- name: Write the authority
  ansible.builtin.copy:
    dest: "{{ _appliance_tls }}/{{ item.item }}"
    content: "{{ item.content | b64decode }}"
    owner: postgres
    group: postgres
    mode: "{{ '0600' if item.item == 'ca.key' else '0644' }}"
  loop: "{{ node_authority.results }}"
  no_log: true
  diff: false
