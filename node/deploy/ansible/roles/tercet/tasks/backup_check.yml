---
- name: Wait for a restore point of the service
  ansible.builtin.script:
    cmd: backup-service check {{ tercet_service_seconds | quote }}
  changed_when: false
