---
# Leaves tercet_domain, the cluster's name in certificates, and a valid certificate for the playbooks' own calls.
- name: Prepare the controller
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  block:
    # Never for a cluster that has certificates: its authorities are only locked away.
    - name: Make the authorities of a new cluster
      ansible.builtin.command:
        argv: ["{{ tercet_program }}", certs, init, "--ca={{ tercet_ca }}", "--cluster={{ tercet_topology.cluster.name }}"]
      changed_when: true
      when:
        - tercet_may_found | default(false)
        - (tercet_ca ~ '/node-ca.pem') is not exists
        - (tercet_operator_certs ~ '/cert.pem') is not exists
        - tercet_found_anywhere | selectattr('has_certificate') | length == 0

    - name: Check that the cluster's name can be read
      ansible.builtin.assert:
        that: (tercet_ca ~ '/node-ca.pem') is exists or (tercet_operator_certs ~ '/cert.pem') is exists
        fail_msg: >-
          Neither {{ tercet_ca }} nor {{ tercet_operator_certs }} has a certificate, and no authority is made while a machine has one.
          Mount the authorities. Or, for a restore, clear the lost cluster's certificates from the machines of the backup and of Prometheus:
          `systemctl stop tercet-backup; rm -f /etc/tercet/backup/*.pem /etc/prometheus/tercet/*.pem`
        quiet: true

    - name: Read the cluster's name from its authorities, or from the operator's certificate
      ansible.builtin.command:
        argv: ["{{ tercet_program }}", certs, show, --json, "{{ tercet_ca if (tercet_ca ~ '/node-ca.pem') is exists else tercet_operator_certs }}"]
      register: tercet_shown
      changed_when: false

    - name: Note the cluster's name
      ansible.builtin.set_fact:
        tercet_domain: "{{ (tercet_shown.stdout_lines | first | from_json).name | regex_replace('^spiffe://([^/]*)/.*', '\\1') }}"

    - name: Issue the operator's certificate
      ansible.builtin.import_tasks: certificate.yml
      vars:
        holder: {who: "{{ tercet_operator }}", dir: "{{ tercet_operator_certs }}", group: "", hosts: [], program: "{{ tercet_program }}"}
