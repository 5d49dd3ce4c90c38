---
- name: Install the package unless the machine has it
  when: tercet_found.package != tercet_package_file.stat.checksum
  block:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ tercet_package_file.stat.path }}"
        dest: /var/cache/tercet/
        mode: "0644"

    - name: Install the package
      ansible.builtin.script:
        cmd: install-package /var/cache/tercet/{{ tercet_package_file.stat.path | basename | quote }}
      changed_when: true
