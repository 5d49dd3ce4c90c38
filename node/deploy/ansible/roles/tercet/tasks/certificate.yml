---
# Gives `holder` a new key and certificate if one is due. Only the request and the certificate travel.
- name: Make a key and a request, if a certificate is due
  ansible.builtin.script:
    cmd: >-
      certificate request
      {{ ([holder.program | default('tercet'), holder.dir, tercet_renew_days, tercet_domain, holder.who] + holder.hosts) | map('quote') | join(' ') }}
  register: tercet_request
  changed_when: "'CERTIFICATE REQUEST' in tercet_request.stdout"

- name: Answer the request
  when: tercet_request is changed # noqa: no-handler
  block:
    - name: Sign the request, which needs the authorities
      vars:
        expected: signed for spiffe://{{ tercet_domain }}/{{ holder.who }}{{ ' at ' ~ holder.hosts | join(', ') if holder.hosts else '' }}, valid
      ansible.builtin.command:
        argv: ["{{ tercet_program }}", certs, sign, "--ca={{ tercet_ca }}", "--valid={{ holder.valid | default(tercet_valid_days ~ 'd') }}", /dev/stdin]
        stdin: "{{ tercet_request.stdout_lines | join('\n') }}"
      register: tercet_signed
      changed_when: true
      # A machine gets no certificate for another name than its own.
      failed_when: tercet_signed.rc != 0 or not tercet_signed.stderr.startswith(expected)
      delegate_to: localhost
      become: false

    - name: Install the certificate
      ansible.builtin.script:
        cmd: >-
          certificate install {{ holder.dir | quote }} {{ holder.group | quote }} {{ tercet_signed.stdout | b64encode }}
          {{ lookup('ansible.builtin.file', tercet_ca ~ '/node-ca.pem', rstrip=false) | b64encode }}
          {{ lookup('ansible.builtin.file', tercet_ca ~ '/client-ca.pem', rstrip=false) | b64encode }}
      changed_when: true
