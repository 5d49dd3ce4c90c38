---
# Leaves tercet_domain, the cluster's name in certificates, and a valid certificate for the playbooks' own calls.
- name: Prepare the controller
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  block:
    # Never for a cluster that has certificates: its authorities are only locked away. Machines that --limit leaves out may have some.
    - name: Begin a new cluster
      when:
        - tercet_may_be_new | default(false)
        - not tercet_has_ca
        - (tercet_operator_certs ~ '/cert.pem') is not exists
        - tercet_found_anywhere | selectattr('has_certificate') | length == 0
        - tercet_begin_ca | bool or (tercet_sees_all_nodes and tercet_found_anywhere | selectattr('has_data') | length == 0)
      block:
        - name: Check that the safe is mounted
          ansible.builtin.import_tasks: mounted.yml
          vars:
            paths: ["{{ tercet_ca }}"]

        - name: Make the authorities of a new cluster
          ansible.builtin.command:
            argv: ["{{ tercet_program }}", certs, init, "--ca={{ tercet_ca }}", "--cluster={{ tercet_topology.cluster.name }}"]
          changed_when: true

    - name: Check that the cluster's name can be read
      ansible.builtin.assert:
        that: tercet_has_ca or (tercet_operator_certs ~ '/cert.pem') is exists
        fail_msg: >-
          Neither {{ tercet_ca }} nor {{ tercet_operator_certs }} has a certificate. Mount the authorities.
          {% if tercet_found_anywhere | selectattr('has_certificate') | length > 0 %}
          No authority is made while a machine has a certificate. So for a restore, clear the lost cluster's certificates from the machines
          of the backup and of Prometheus: `systemctl stop tercet-backup; rm -f /etc/tercet/backup/*.pem /etc/prometheus/tercet/*.pem`
          {% else %}
          New ones are made only by a run that finds all nodes empty. If this is a new cluster, run deploy.yml or prepare.yml with
          -e tercet_begin_ca=true.
          {% endif %}
        quiet: true

    - name: Read the cluster's name from its authorities, or from the operator's certificate
      ansible.builtin.command:
        argv: ["{{ tercet_program }}", certs, show, --json, "{{ tercet_ca if tercet_has_ca else tercet_operator_certs }}"]
      register: tercet_shown
      changed_when: false

    - name: Note the cluster's name
      ansible.builtin.set_fact:
        tercet_domain: "{{ (tercet_shown.stdout_lines | first | from_json).name | regex_replace('^spiffe://([^/]*)/.*', '\\1') }}"

    - name: Issue the operator's certificate
      ansible.builtin.import_tasks: certificate.yml
      vars:
        holder: {who: "{{ tercet_operator }}", dir: "{{ tercet_operator_certs }}", group: "", hosts: [], program: "{{ tercet_program }}"}
