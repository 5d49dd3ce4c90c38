---
# Each step is chosen by what the cluster and the machine show, so a run that was killed can be repeated.
# NODE.replaced says that the old directory is out of the way, and under which approval.
- name: Check the node's role
  ansible.builtin.assert:
    that: tercet_node.role == 'voter'
    fail_msg: Only a voter is replaced. If {{ inventory_hostname }} was promoted, give it role = "voter" in the topology.
    quiet: true

- name: List the members
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'member', 'list', '--json'] + tercet_connection }}"
  register: tercet_members
  changed_when: false
  delegate_to: localhost
  become: false

- name: See how far an earlier run has come
  ansible.builtin.command:
    argv: [cat, "/etc/tercet/{{ inventory_hostname }}.replaced"]
  register: tercet_replaced
  changed_when: false
  failed_when: false

- name: See what runs
  ansible.builtin.import_tasks: state.yml

- name: Decide what is left to do
  vars:
    member_roles: "{{ tercet_members.stdout_lines | map('from_json') | selectattr('node', 'eq', inventory_hostname) | map(attribute='role') }}"
    token: "{{ lookup('ansible.builtin.file', tercet_approval_file) | hash('sha256') if tercet_approval_file else 'unapproved' }}"
    # A node that votes again and has stopped since needs a new replacement.
    is_moved: "{{ tercet_replaced.stdout == token and (tercet_state in ['current', 'stale'] or 'voter' not in member_roles) }}"
  ansible.builtin.set_fact:
    tercet_plan:
      roles: "{{ member_roles }}"
      token: "{{ token }}"
      is_moved: "{{ is_moved }}"
      demotes: "{{ 'voter' in member_roles and not is_moved }}"

- name: Check that the node is a member
  ansible.builtin.assert:
    that: tercet_plan.roles | length > 0
    fail_msg: "{{ inventory_hostname }} is no member of the cluster."
    quiet: true

- name: Take the node's vote away
  when: tercet_plan.demotes
  block:
    - name: Ask the cluster
      ansible.builtin.import_tasks: spare.yml

    - name: Forget an earlier replacement
      ansible.builtin.file:
        path: /etc/tercet/{{ inventory_hostname }}.replaced
        state: absent

    - name: Stop the node
      ansible.builtin.systemd:
        name: "{{ tercet_unit }}"
        state: stopped

    # It is refused until the leader has noticed that the node is gone.
    - name: Declare its data lost
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'member', 'replace', inventory_hostname] + tercet_approval + tercet_connection }}"
      register: tercet_declared
      until: tercet_declared.rc == 0 or tercet_declared.stderr is search('APPROVAL|PERMISSION') or tercet_declared.attempts >= 10
      retries: 10
      delay: 2
      changed_when: tercet_declared.rc == 0
      failed_when: false
      delegate_to: localhost
      become: false

    # An attempt whose answer was lost may have used up the approval.
    - name: See whether a failed attempt has taken the vote away
      ansible.builtin.command:
        argv: "{{ [tercet_program, 'member', 'list', '--json'] + tercet_connection }}"
      register: tercet_members_after
      changed_when: false
      failed_when: false
      when: tercet_declared.rc != 0
      delegate_to: localhost
      become: false

    - name: Note whether it was refused
      vars:
        members: "{{ tercet_members_after.stdout_lines | default([]) | map('from_json') | selectattr('node', 'eq', inventory_hostname) }}"
      ansible.builtin.set_fact:
        tercet_is_refused: "{{ tercet_declared.rc != 0 and members | map(attribute='role') | unique != ['learner'] }}"

    # Otherwise a refusal would leave the cluster a node short.
    - name: Start the node again after a refusal
      ansible.builtin.systemd:
        name: "{{ tercet_unit }}"
        state: started
      when: tercet_is_refused and tercet_state in ['current', 'stale']

    - name: End after a refusal
      ansible.builtin.assert:
        that: not tercet_is_refused
        fail_msg: "{{ tercet_declared.stderr }}"
        quiet: true

- name: Put the old directory aside
  ansible.builtin.script:
    cmd: set-aside {{ inventory_hostname }} {{ tercet_plan.token }}
  changed_when: true
  when: not tercet_plan.is_moved

- name: Start the node with the new settings
  ansible.builtin.script:
    cmd: node-settings try {{ inventory_hostname }}
  changed_when: true
  when: not tercet_plan.is_moved or tercet_state == 'stopped'

- name: Start the node
  ansible.builtin.systemd:
    name: "{{ tercet_unit }}"
    state: started
    enabled: true

- name: Wait for the node
  ansible.builtin.import_tasks: caught_up.yml

- name: Let it vote
  ansible.builtin.command:
    argv: "{{ [tercet_program, 'member', 'promote', inventory_hostname] + tercet_connection }}"
  register: tercet_promoted
  until: tercet_promoted.rc == 0
  retries: 10
  delay: 2
  changed_when: true
  when: tercet_plan.demotes or 'learner' in tercet_plan.roles
  delegate_to: localhost
  become: false

- name: Say that nothing was left to do
  ansible.builtin.debug:
    msg: "{{ inventory_hostname }} has been replaced before, and votes. To replace it once more, stop it first or give a new approval."
  when: tercet_promoted is skipped
