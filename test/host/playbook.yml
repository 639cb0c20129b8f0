# Provisions a Docker host in the usual way. It knows nothing of Skein.
- hosts: localhost
  connection: local
  gather_facts: false
  vars:
    ansible_python_interpreter: /usr/bin/python3
    ansible_pipelining: true

  handlers:
    - name: Restart Docker
      ansible.builtin.service: { name: docker, state: restarted }
    - name: Reload ufw
      community.general.ufw: { state: reloaded }

  tasks:
    - name: Install Docker
      ansible.builtin.apt:
        name: [docker.io, docker-compose, ufw]

    - name: Configure Docker
      ansible.builtin.copy:
        dest: /etc/docker/daemon.json
        content: |
          {
            "labels": ["edition={{ edition }}"],
            "log-opts": { "max-size": "10m" },
            "insecure-registries": ["http://registry.example:5000"],
            "network-control-plane-mtu": 1350
          }
      notify: Restart Docker

    - name: Start Docker
      ansible.builtin.service: { name: docker, state: started, enabled: true }

    - name: Close the containers' ports unless ufw allows them
      ansible.builtin.blockinfile:
        path: /etc/ufw/after.rules
        block: |
          *filter
          :ufw-user-forward - [0:0]
          :DOCKER-USER - [0:0]
          -A DOCKER-USER -j ufw-user-forward
          -A DOCKER-USER -i eth0 -m conntrack --ctstate NEW -j DROP
          -A DOCKER-USER -j RETURN
          COMMIT
      notify: Reload ufw

    - name: Allow the public ports
      community.general.ufw: { rule: allow, route: true, proto: tcp, port: "80,8084" }

    - name: Enable ufw
      community.general.ufw: { state: enabled, logging: "off" }

    - ansible.builtin.meta: flush_handlers

    - name: Import the image
      ansible.builtin.shell: docker image inspect box:1 || docker import /root/box.tar box:1
      changed_when: false

    - name: Write the applications' files
      ansible.builtin.copy: { dest: "{{ item.key }}", content: "{{ item.value }}" }
      with_dict:
        /srv/shop.yml: |
          version: "3.8"
          services:
            public: { image: "box:1", init: true, command: busybox httpd -f -p 80, ports: ["8080:80"] }
            private: { image: "box:1", init: true, command: busybox httpd -f -p 81, ports: ["8081:81"] }
        /srv/stack.yml: |
          version: "3.8"
          services:
            public:
              image: box:1
              init: true
              command: busybox httpd -f -p 80
              ports: [{ published: 8082, target: 80, mode: host }, "8084:80"]
            private:
              image: box:1
              init: true
              command: busybox httpd -f -p 81
              ports: [{ published: 8083, target: 81, mode: host }, "8085:81"]
        /etc/systemd/system/shop.service: |
          [Unit]
          Requires=docker.service
          After=docker.service
          [Service]
          Type=oneshot
          RemainAfterExit=yes
          ExecStart=docker-compose -p shop -f /srv/shop.yml up -d
          ExecStop=docker-compose -p shop -f /srv/shop.yml down
          [Install]
          WantedBy=multi-user.target

    - name: Start the Compose project
      ansible.builtin.systemd: { name: shop, state: started, enabled: true, daemon_reload: true }

    - name: Create the swarm
      community.docker.docker_swarm: { state: present, advertise_addr: eth0 }

    - name: Deploy the stack
      ansible.builtin.command: docker stack deploy --resolve-image never -c /srv/stack.yml site
      changed_when: false
