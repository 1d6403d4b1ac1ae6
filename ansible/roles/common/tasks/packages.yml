---
- name: Install what is missing
  when: common_packages | difference(common_host.packages | d([]) + common_installed | d([])) | length > 0
  # A new host has no lists of packages to check against.
  ignore_errors: "{{ ansible_check_mode }}"
  block:
    - name: Install with apt, and start nothing of {{ common_packages | join(', ') }}
      ansible.builtin.apt:
        name: "{{ common_packages }}"
        update_cache: true
        install_recommends: false
        policy_rc_d: 101
      when: _appliance_debian

    - name: Install with dnf {{ common_packages | join(', ') }}
      ansible.builtin.dnf:
        name: "{{ common_packages }}"
      when: not _appliance_debian

    - name: Note them for the roles that follow
      ansible.builtin.set_fact:
        common_installed: "{{ common_installed | d([]) + common_packages }}"
