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

- name: Copy the old data directories
  ansible.builtin.import_tasks: gather.yml
  when: gather | default(false) | bool

- name: Salvage, and report
  run_once: true # noqa: run-once[task]
  delegate_to: localhost
  become: false
  vars:
    salvager: "{{ tercet_salvage_certs if tercet_salvage_certs is exists else tercet_operator_certs }}"
    gathered: "{{ ansible_play_hosts_all | map('extract', hostvars) | selectattr('tercet_gathered.stdout', 'defined') }}"
    not_gathered: "{{ gathered | map(attribute='tercet_gathered.stdout') | map('from_json') | map(attribute='problems') | flatten }}"
  block:
    # Not earlier, because gathering makes the folder.
    - name: Check that a named folder is there
      ansible.builtin.assert:
        that: tercet_salvage_dir is directory or tercet_salvage_dir == tercet_dir ~ '/salvage'
        fail_msg: >-
          tercet_salvage_dir names {{ tercet_salvage_dir }}, which is not a directory, so salvage has not begun. Correct the name, or mount its
          disk. If nothing was gathered, leave the setting out, or fill the folder with -e gather=true. Then run this again.
          {{ not_gathered | map('regex_replace', '^', 'NOT DONE: ') | join(' ') }}
        quiet: true

    - name: Take the steps that need no decision
      vars:
        options: "{{ groups.tercet_nodes | map('extract', hostvars) | map(attribute='tercet_options', default='') | join(' ') }}"
        offloads: "{{ options | regex_findall('--offload[ =]+(\\S+)') | unique }}"
        keys: "{{ ([tercet_salvage_key] + ([tercet_dir ~ '/safe/safe.key'] if offloads else [])) | select('exists') }}"
        flags:
          # The default folder is there only if something has been gathered.
          - "{{ ['--dir'] | product([tercet_salvage_dir] | select('exists')) }}"
          - "{{ ['--key-file'] | product(keys) }}"
          - "{{ ['--offload'] | product(offloads) }}"
          - --endpoint={{ tercet_endpoints }}
        # `run` would let every node vote that is back, and not only the named ones.
        verb: "{{ 'status' if voters is defined else 'run' }}"
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'recovery', verb] + flags | flatten + ['--certs=' ~ salvager] }}"
        chdir: "{{ tercet_dir }}"
      register: tercet_recovery
      changed_when: "'$ tercet salvage' in tercet_recovery.stderr"
      failed_when: tercet_recovery.rc not in [0, 6]

    - name: Say what comes next
      vars:
        silent: "{{ groups.tercet_nodes | map('extract', hostvars) | selectattr('tercet_login.unreachable', 'defined') | map(attribute='inventory_hostname') }}"
        problems:
          - "{{ tercet_failback.stderr_lines[-2:] if tercet_failback.rc != 0 else [] }}"
          - "{{ not_gathered }}"
      ansible.builtin.debug:
        msg: |
          {{ tercet_recovery.stderr }}
          {% for name in silent %}
          NOT REACHED: {{ name }}. Run this again when it is back.
          {% endfor %}
          {% for problem in problems | flatten %}
          NOT DONE: {{ problem }}
          {% endfor %}
          {{ tercet_recovery.stdout | replace('Then run this command again.', 'Then run `tercet recovery run`.') }}
          {% if tercet_recovery.rc != 0 and tercet_salvage_certs is not exists %}
          Salvage needs the roles operator and clearing-operator for all journals. If you lack them, name another certificate with --certs.
          The example's access table gives them to human/recovery.*.
          {% endif %}
      failed_when: problems | flatten | length > 0
