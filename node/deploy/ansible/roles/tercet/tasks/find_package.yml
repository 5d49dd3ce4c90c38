---
- name: Find the package
  ansible.builtin.stat:
    path: "{{ tercet_packages | first | default('/nonexistent') }}"
    checksum_algorithm: sha256
    follow: true
  register: tercet_package_file
  failed_when: false
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false

- name: Check that there is one package
  ansible.builtin.assert:
    that: tercet_packages | length == 1 and tercet_package_file.stat.isreg | default(false)
    fail_msg: Put one deb, rpm or tarball into {{ tercet_dir }}, or name it in tercet_package. Looked at {{ tercet_packages }}.
    quiet: true
  run_once: true # noqa: run-once[task]
