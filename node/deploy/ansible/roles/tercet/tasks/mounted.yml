---
# Refuses to go on if one of `paths` lies below an empty mount point.
- name: Compare the mounts with /etc/fstab
  ansible.builtin.script:
    cmd: unmounted {{ paths | select | map('quote') | join(' ') }}
  register: tercet_unmounted
  changed_when: false

- name: Refuse a disk that is not mounted
  ansible.builtin.fail:
    msg: "{{ tercet_unmounted.stdout_lines | join(', ') }} is in /etc/fstab, and is not mounted. Mount it, and run this again."
  when: tercet_unmounted.stdout | trim | length > 0
