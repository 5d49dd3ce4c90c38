---
- name: Load the package's alert rules, and the job, into Prometheus
  ansible.builtin.script:
    cmd: load-prometheus {{ 'replace' if tercet_prometheus_replace_config | bool else 'keep' }}
  register: tercet_loaded
  changed_when: "'restarted' in tercet_loaded.stdout_lines"

- name: Start Prometheus
  ansible.builtin.systemd:
    name: prometheus
    state: started
    enabled: true

- name: Check Prometheus
  ansible.builtin.import_tasks: prometheus_check.yml
