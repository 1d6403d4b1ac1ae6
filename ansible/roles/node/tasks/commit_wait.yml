---
- name: Provide the commit wait module and the session module
  when:
    - _appliance_data and appliance_commit_wait_build | bool and not ansible_check_mode
  vars:
    node_builder: "{{ appliance_commit_wait_builder or inventory_hostname }}"
    node_build_program: >-
      {{ node_release.path ~ '/bin/appliance' if node_release.path is defined else _appliance_program }}
    node_modules: /usr/local/lib/pg-appliance
  block:
    # The newest headers would make dnf update the running server to their version.
    - name: Read the version of the installed server
      ansible.builtin.package_facts:
        manager: rpm
      when: not _appliance_debian and node_builder == inventory_hostname

    - name: Install a C compiler
      ansible.builtin.import_role:
        name: pg_appliance.cluster.common
        tasks_from: packages
      vars:
        node_server: "{{ ansible_facts.packages['postgresql' ~ _appliance_major ~ '-server'] | last }}"
        common_optional: true # the release may have brought the modules
        common_lists_current: "{{ common_installed is defined }}" # this run has already updated them
        common_packages:
          - gcc
          - >-
            {{ 'libc6-dev' if _appliance_debian
               else 'postgresql' ~ _appliance_major ~ '-devel-' ~ node_server.version ~ '-' ~ node_server.release }}
      when: node_builder == inventory_hostname

    - name: Build the modules
      ansible.builtin.command: >-
        {{ node_build_program }} commit-wait build --download-headers --bin-dir {{ _appliance_bin_dir }}
        {{ '--out ' ~ node_modules if appliance_commit_wait_builder else '' }}
      register: node_built
      changed_when: node_built.stdout is search('is built')
      when: node_builder == inventory_hostname
      throttle: "{{ _appliance_throttle }}"

    - name: Copy the modules from the host that built them
      when: node_builder != inventory_hostname
      block:
        - name: Read the modules and their test records
          ansible.builtin.slurp:
            src: "{{ node_modules }}/appliance_{{ item.0 }}-{{ _appliance_major }}.{{ item.1 }}"
          delegate_to: "{{ node_builder }}"
          loop: [[commit_wait, tested], [commit_wait, so], [sessions, tested], [sessions, so]]
          register: node_module_files

        # The copy module would treat the content as text.
        - name: Install the modules and their test records
          ansible.builtin.shell:
            cmd: >-
              set -e; umask 022; file={{ item.source | quote }}; mkdir -p "${file%/*}"; base64 -d >"$file.$$";
              if cmp -s "$file.$$" "$file"; then rm "$file.$$"; else mv "$file.$$" "$file"; echo changed; fi
            stdin: "{{ item.content }}"
          loop: "{{ node_module_files.results | d([]) | selectattr('content', 'defined') }}"
          loop_control:
            label: "{{ item.source }}"
          register: node_copied
          changed_when: node_copied.stdout == 'changed'
