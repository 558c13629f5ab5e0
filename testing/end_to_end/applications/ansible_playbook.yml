# Run by ansible_modules.py. A task that loops over equal items shows that its module is idempotent.
- name: Administer a replica set
  hosts: localhost
  gather_facts: false
  collections: [community.mongodb]
  vars:
    first: &first {login_host: 127.0.0.1, login_port: "{{ ports[0] }}", login_user: root, login_password: "{{ password }}"}
    third: &third {<<: *first, login_port: "{{ ports[2] }}"}
    # The first member is the preferred primary, and the third is never elected.
    members:
      - {host: "127.0.0.1:{{ ports[0] }}", priority: 2}
      - {host: "127.0.0.1:{{ ports[1] }}", priority: 1}
      - {host: "127.0.0.1:{{ ports[2] }}", priority: 0}
  tasks:
    - ansible.builtin.wait_for: {host: 127.0.0.1, port: "{{ item }}"}
      loop: "{{ ports }}"
    - mongodb_replicaset: {login_host: 127.0.0.1, login_port: "{{ ports[0] }}", replica_set: rs, members: "{{ members }}"}
      register: initiated
    - mongodb_user: {login_host: 127.0.0.1, login_port: "{{ ports[0] }}", database: admin, name: root, password: "{{ password }}",
                     roles: root, create_for_localhost_exception: "{{ results }}.root"}
      register: root
      # Until the election has ended.
      until: root is succeeded
      retries: 60
      delay: 1
    - mongodb_status: {<<: *first, replica_set: rs, poll: 60, interval: 1}
      register: status
    - mongodb_replicaset: {<<: *first, replica_set: rs, reconfigure: true, members: "{{ members[:2] + [members[2] | combine(item)] }}"}
      loop: [{}, {hidden: true}, {hidden: true}]
      register: reconfigured

    - mongodb_role:
        <<: *first
        replica_set: rs
        database: shop
        name: clerk
        privileges: [{resource: {db: shop, collection: orders}, actions: "{{ item }}"}]
        roles: [{role: read, db: shop}]
      loop: [[insert], [insert], [insert, update]]
      register: role
    - mongodb_user: {<<: *first, replica_set: rs, database: shop, name: ann, password: "{{ password }}", update_password: on_create,
                     roles: "{{ item }}"}
      loop: [[read], [read], [clerk]]
      register: user
    - mongodb_index:
        <<: *first
        replica_set: rs
        indexes:
          - {database: shop, collection: orders, keys: {number: 1}, options: {name: number, unique: true}, state: "{{ item }}"}
          - {database: shop, collection: orders, keys: {at: 1}, options: {name: at, expireAfterSeconds: 60}, state: present}
      loop: [present, present, absent]
      register: index
    - mongodb_schema: {<<: *first, replica_set: rs, db: shop, collection: orders, required: [number],
                       properties: {number: {bsonType: int}}, state: "{{ item }}"}
      loop: [present, present, absent]
      register: schema
    - mongodb_parameter: {<<: *first, param: "{{ item[0] }}", value: "{{ item[1] }}", param_type: int}
      loop: [[cursorTimeoutMillis, 5000], [cursorTimeoutMillis, 5000], [maxTransactionLockRequestTimeoutMillis, 3000]]
      register: parameter
    - mongodb_info: *first
      register: info
    - mongodb_user: {<<: *first, replica_set: rs, database: shop, name: ann, state: absent}
      register: dropped_user
    - mongodb_role: {<<: *first, replica_set: rs, database: shop, name: clerk, state: absent}
      register: dropped_role

    # No built-in role may compact the oplog.
    - mongodb_role: {<<: *first, replica_set: rs, database: admin, name: compactor,
                     privileges: [{resource: {db: local, collection: oplog.rs}, actions: [compact]}]}
    - mongodb_user: {<<: *first, replica_set: rs, database: admin, name: root, password: "{{ password }}", update_password: on_create,
                     roles: [root, compactor]}
    - mongodb_oplog: {<<: *third, oplog_size_mb: 1000, compact: true}
      loop: [1, 1]
      register: oplog
    - mongodb_maintenance: {<<: *third, maintenance: "{{ item }}"}
      loop: [true, true, false, false]
      register: maintenance
    - mongodb_maintenance: {<<: *first, maintenance: true}
      register: primary_maintenance
    - mongodb_stepdown: {<<: *third, poll: 1}
      register: secondary_stepdown
    - mongodb_stepdown: {<<: *first, poll: 1}
      register: stepdown
    - mongodb_shutdown: {<<: *third, timeout: 1}
      register: shutdown

    - ansible.builtin.copy:
        dest: "{{ results }}"
        mode: "0600"
        content: "{{ report | to_json }}"
      vars:
        report:
          initiated: "{{ [initiated.changed, root.changed] }}"
          status: "{{ [status.msg, status.replicaset] }}"
          reconfigured: "{{ reconfigured.results | map(attribute='changed') }}"
          role: "{{ role.results | map(attribute='changed') }}"
          user: "{{ user.results | map(attribute='changed') }}"
          index: "{{ index.results | map(attribute='changed') }}"
          indexes created: "{{ index.results | map(attribute='indexes_created', default=[]) }}"
          indexes dropped: "{{ index.results | map(attribute='indexes_dropped', default=[]) }}"
          schema: "{{ schema.results | map(attribute='msg') }}"
          parameter: "{{ parameter.results | map(attribute='changed') }}"
          parameter before: "{{ parameter.results | map(attribute='before') }}"
          info parameters: "{{ [info.parameters.cursorTimeoutMillis, info.parameters.maxTransactionLockRequestTimeoutMillis] }}"
          info roles: "{{ info.roles.shop | sort }}"
          info users: "{{ info.users.shop.ann.roles }}"
          dropped: "{{ [dropped_user.changed, dropped_role.changed] }}"
          oplog: "{{ oplog.results | map(attribute='msg') }}"
          oplog compacted: "{{ oplog.results | map(attribute='compacted') }}"
          maintenance: "{{ maintenance.results | map(attribute='msg') }}"
          maintenance on the primary: "{{ [primary_maintenance.changed, primary_maintenance.msg] }}"
          stepdown: "{{ [secondary_stepdown.changed, secondary_stepdown.msg, stepdown.changed, stepdown.msg] }}"
          shutdown: "{{ [shutdown.changed, shutdown.msg] }}"
