---
- name: Install missing packages
  when: common_packages | difference(common_host.packages | d([]) + common_installed | d([])) | length > 0
  # In check mode, a new host has no package lists yet.
  ignore_errors: "{{ ansible_check_mode }}"
  any_errors_fatal: false # after an ignored error, ansible-core 2.22 would drop the hosts that skip the task
  block:
    # For a package that depends on libpq5, apt would update everything of the same source, including a running server.
    - name: Configure apt to leave PostgreSQL at its installed version
      ansible.builtin.copy:
        dest: /run/pg-appliance-apt.conf
        content: |
          APT::Get::Upgrade-By-Source-Package "false";
        mode: "0644"
      changed_when: false
      when: _appliance_debian and not ansible_check_mode

    - name: "Install with apt, without starting services: {{ common_packages | join(', ') }}"
      ansible.builtin.apt:
        name: "{{ common_packages }}"
        update_cache: "{{ not common_lists_current | d(false) }}"
        install_recommends: false
        policy_rc_d: 101
      environment:
        APT_CONFIG: "{{ '' if ansible_check_mode else '/run/pg-appliance-apt.conf' }}"
      register: common_apt
      ignore_errors: "{{ ansible_check_mode or common_optional | d(false) }}"
      when: _appliance_debian
      throttle: "{{ _appliance_throttle }}"

    - name: "Install with dnf: {{ common_packages | join(', ') }}"
      ansible.builtin.dnf:
        name: "{{ common_packages }}"
      register: common_dnf
      ignore_errors: "{{ ansible_check_mode or common_optional | d(false) }}"
      when: not _appliance_debian
      throttle: "{{ _appliance_throttle }}"

    - name: Record the installed packages for later roles
      ansible.builtin.set_fact:
        common_installed: "{{ common_installed | d([]) + common_packages }}"
      when: common_apt is not failed and common_dnf is not failed
