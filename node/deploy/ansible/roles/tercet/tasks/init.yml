---
# Founding needs a node's key, so it runs on a node. It can be repeated.
- name: Stop if the node has exited
  ansible.builtin.fail:
    msg: "{{ tercet_tried.stdout_lines + tercet_tried.stderr_lines }}"
  when: tercet_tried.rc | default(0) != 0

- name: Found the cluster
  run_once: true # noqa: run-once[task]
  block:
    - name: Copy the first access table
      ansible.builtin.copy:
        src: "{{ tercet_access_file }}"
        dest: "{{ tercet_staged }}/access.toml"
        mode: "0600"

    - name: Found the cluster with that table
      ansible.builtin.command:
        argv:
          - tercet
          - init
          - --access={{ tercet_staged }}/access.toml
          - --topology=/etc/tercet/topology.toml
          - --timeout=120
          - --certs=/etc/tercet/{{ inventory_hostname }}
      # sudo may leave the tarball's folder out.
      environment:
        PATH: /usr/local/bin:/usr/bin:/bin
      changed_when: true
