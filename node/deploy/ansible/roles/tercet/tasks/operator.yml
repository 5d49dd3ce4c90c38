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
