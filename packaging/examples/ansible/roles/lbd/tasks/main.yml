- name: The key of the apt repository
  when: ansible_pkg_mgr == 'apt'
  ansible.builtin.get_url:
    url: "{{ lbd_releases }}/apt/lbd.gpg"
    dest: /usr/share/keyrings/lbd.gpg
    mode: '0644'

- name: The apt repository
  when: ansible_pkg_mgr == 'apt'
  ansible.builtin.copy:
    content: "deb [signed-by=/usr/share/keyrings/lbd.gpg] {{ lbd_releases }}/apt ./\n"
    dest: /etc/apt/sources.list.d/lbd.list
    mode: '0644'

- name: lbd from apt
  when: ansible_pkg_mgr == 'apt'
  ansible.builtin.apt:
    name: lbd
    update_cache: true

- name: The dnf repository
  when: ansible_pkg_mgr in ['dnf', 'dnf5']
  ansible.builtin.yum_repository:
    name: lbd
    description: lbd
    baseurl: "{{ lbd_releases }}/dnf"
    gpgkey: "{{ lbd_releases }}/dnf/lbd.asc"
    repo_gpgcheck: true
    gpgcheck: true

- name: lbd from dnf
  when: ansible_pkg_mgr in ['dnf', 'dnf5']
  ansible.builtin.dnf:
    name: lbd

- name: Credentials
  ansible.builtin.copy:
    src: "{{ item.from }}"
    dest: "/etc/lbd/{{ item.to }}"
    owner: root
    group: lbd
    mode: '0640'
  loop:
    - { from: "{{ lbd_kubeconfig }}", to: kubeconfig }
    - { from: "{{ lbd_gossip_keys }}", to: gossip.keys }
  loop_control:
    label: "{{ item.to }}"
  notify: reload lbd

- name: The directory for the configuration
  ansible.builtin.file:
    path: /etc/lbd.d
    state: directory
    mode: '0755'

# A configuration with an error changes nothing, and lbd reports the line.
- name: The configuration
  ansible.builtin.copy:
    content: "{{ lbd_config }}"
    dest: /etc/lbd.d/ansible.toml
    mode: '0644'
    validate: lbctl config check %s
  notify: reload lbd

- name: The service
  ansible.builtin.systemd:
    name: lbd
    enabled: true
    state: started
