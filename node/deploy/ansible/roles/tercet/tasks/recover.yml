---
# A failback that cannot finish does not hold up salvage: its failure is reported at the end.
- name: Find the present epoch
  ansible.builtin.import_tasks: look.yml
  vars:
    look_seconds: "{{ tercet_spare_seconds }}"

- name: Check that there has been a takeover
  ansible.builtin.assert:
    that: tercet_cluster.has_leader and tercet_cluster.epoch > 1
    fail_msg: No leader that has taken over answers. `tercet recovery status` says what to do.
    quiet: true
  run_once: true # noqa: run-once[task]

# The others may still have a leader of their own.
- name: Talk only to the nodes of that epoch
  ansible.builtin.set_fact:
    tercet_endpoints: "{{ tercet_present_endpoints }}"

- name: Rejoin the nodes of the site
  when: tercet_node.site == site | string and inventory_hostname not in tercet_cluster.removed
  block:
    - name: Check that the node has its old directory
      ansible.builtin.assert:
        that: tercet_found.has_data or inventory_hostname in tercet_cluster.members
        fail_msg: >-
          /var/lib/tercet/{{ inventory_hostname }} holds no node. Mount its disk. If that is lost for good, run
          `{{ (['tercet', 'member', 'replace', inventory_hostname] + tercet_approval) | map('quote') | join(' ') }}`. Then run this again.
        quiet: true

    - name: Rejoin the node
      ansible.builtin.import_tasks: rejoin.yml

- name: Fail back
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'failback'] + (voters | default('')).split(',') | select | list + tercet_connection }}"
  register: tercet_failback
  changed_when: "' can vote' in tercet_failback.stderr"
  failed_when: false
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false

- name: Gather what salvage needs
  ansible.builtin.import_tasks: gather.yml

- name: Report
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  vars:
    salvager: "{{ tercet_salvage_certs if tercet_salvage_certs is exists else tercet_operator_certs }}"
  block:
    - name: Ask where the recovery stands
      vars:
        options: "{{ groups.tercet_nodes | map('extract', hostvars) | map(attribute='tercet_options', default='') | join(' ') }}"
        offloads: "{{ options | regex_findall('--offload[ =]+(\\S+)') | unique }}"
        keys: "{{ ([tercet_salvage_key] + ([tercet_dir ~ '/safe/safe.key'] if offloads else [])) | select('exists') }}"
        flags:
          - --dir={{ tercet_salvage_dir }}
          - "{{ ['--key-file'] | product(keys) }}"
          - "{{ ['--offload'] | product(offloads) }}"
          - --endpoint={{ tercet_endpoints }}
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'recovery', 'status'] + flags | flatten + item }}"
        chdir: "{{ tercet_dir }}"
      # The first answer is shown. The second has the command for salvage, also while other steps come before it.
      loop:
        - ["--certs={{ salvager if tercet_failback.rc == 0 and voters is not defined else tercet_operator_certs }}"]
        - ["--certs={{ salvager }}", --json]
      register: tercet_recovery
      changed_when: false
      failed_when: tercet_recovery.rc not in [0, 6]

    - name: Say what comes next
      vars:
        silent: "{{ groups.tercet_nodes | map('extract', hostvars) | selectattr('tercet_login.unreachable', 'defined') | map(attribute='inventory_hostname') }}"
        status: "{{ tercet_recovery.results[1].stdout | from_json }}"
        problems:
          - "{{ tercet_failback.stderr_lines[-2:] if tercet_failback.rc != 0 else [] }}"
          - "{{ ansible_play_hosts_all | map('extract', hostvars, ['tercet_gathered', 'stdout']) | map('from_json') | map(attribute='problems') }}"
      ansible.builtin.debug:
        msg: |
          {% for name in silent %}
          NOT REACHED: {{ name }}. Run this again when it is back.
          {% endfor %}
          {% for problem in problems | flatten %}
          NOT DONE: {{ problem }}
          {% endfor %}
          {{ tercet_recovery.results[0].stdout | replace('Then run this command again.', 'Then run `tercet recovery status`.') }}
          {% for stage in status.later if stage.stage == 'salvage' %}
          Salvage need not wait for that:
            {{ stage.next[0].command }}
          {% endfor %}
          {% if not status.finished and tercet_salvage_certs is not exists %}
          Salvage needs the roles operator and clearing-operator for all journals. If you lack them, name another certificate with --certs.
          The example's access table gives them to human/recovery.*.
          {% endif %}
      failed_when: problems | flatten | length > 0
