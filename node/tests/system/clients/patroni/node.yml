# A node of Patroni. The words in capitals are replaced.
scope: test
name: NAME
restapi: {listen: '127.0.0.1:REST', connect_address: '127.0.0.1:REST'}
etcd3: {hosts: 'MEMBERS'}
watchdog: {mode: 'off'}
bootstrap:
  dcs:
    ttl: TTL
    loop_wait: 1
    retry_timeout: 7
    postgresql:
      use_pg_rewind: true
      parameters: {fsync: 'off', shared_buffers: 16MB, max_connections: 20}
  initdb: [encoding: UTF8, locale: C, auth: trust, no-sync]
postgresql:
  listen: '127.0.0.1:POSTGRES'
  connect_address: '127.0.0.1:POSTGRES'
  data_dir: FOLDER/data
  pgpass: FOLDER/pgpass
  bin_dir: PROGRAMS
  pg_hba: ['host all all 127.0.0.1/32 trust', 'host replication all 127.0.0.1/32 trust']
  authentication:
    superuser: {username: postgres}
    replication: {username: replicator}
  parameters: {unix_socket_directories: ''}
