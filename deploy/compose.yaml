# Three nodes with TLS and users on one machine, to try a cluster in containers.
# For several machines, see docs/operations/deploy.md.
#
#   docker build -f deploy/Dockerfile -t sunwise:0.3.0 .
#   export COMPOSE_FILE=deploy/compose.yaml
#   docker compose up -d
#   docker compose exec sunwise-a sunwise cluster init --data-dir /var/lib/sunwise/node
#   docker compose up -d --wait
#   docker compose cp sunwise-a:/etc/sunwise/ca.pem .
#   docker compose exec sunwise-a cat /etc/sunwise/admin.txt     # NAME:PASSWORD
#   curl --cacert ca.pem -u admin -X PUT -d hello https://localhost:7070/v1/kv/default/greeting
#   curl --cacert ca.pem -u admin https://localhost:7072/v1/kv/default/greeting
#
# "cluster init" is needed once. Each node keeps its identity in its volume, so you can recreate the
# containers. HTTPS is published on loopback only. The nodes talk over the network of this project.
name: sunwise

x-node: &node
  image: sunwise:0.3.0
  # The image is built locally, and is not in a registry.
  pull_policy: never
  restart: unless-stopped
  depends_on:
    setup:
      condition: service_completed_successfully
  # More than SUNWISE_DRAIN_TIMEOUT: after the drain, the node writes to disk.
  stop_grace_period: 40s
  # At least 1.1 x SUNWISE_MEMORY + 220 MB, and a tenth more in a cluster.
  mem_limit: 640m
  read_only: true
  cap_drop:
    - ALL
  security_opt:
    - no-new-privileges:true
  ulimits:
    nofile: 65536

x-environment: &environment
  SUNWISE_JOIN: sunwise-a:7071,sunwise-b:7071,sunwise-c:7071
  # For Redis clients, enable this line, and publish a port such as 127.0.0.1:6379:6379.
  # SUNWISE_REDIS: 0.0.0.0:6379
  SUNWISE_TLS_CERT: /etc/sunwise/sunwise/cert.pem
  SUNWISE_TLS_KEY: /etc/sunwise/sunwise/key.pem
  SUNWISE_PEER_CERT: /etc/sunwise/sunwise/cert.pem
  SUNWISE_PEER_KEY: /etc/sunwise/sunwise/key.pem
  SUNWISE_PEER_CA: /etc/sunwise/ca.pem
  SUNWISE_ADMIN_FILE: /etc/sunwise/admin.txt
  SUNWISE_MEMORY: 256mb
  # Fixed, because the three nodes share the cores of one host.
  SUNWISE_SHARDS: "1"
  SUNWISE_DRAIN_TIMEOUT: 20s

services:
  # Creates a certificate for the nodes and a random password for the first admin, once. It removes
  # the key of the authority, because the nodes can read this volume.
  setup:
    image: sunwise:0.3.0
    pull_policy: never
    network_mode: none
    read_only: true
    cap_drop:
      - ALL
    working_dir: /etc/sunwise
    entrypoint: [sh, -ec]
    command:
      - |
        if [ -s admin.txt ]; then exit; fi
        rm -rf sunwise ca.pem ca-key.pem
        sunwise cert --dir . --days 825 sunwise,sunwise-a,sunwise-b,sunwise-c
        rm ca-key.pem
        umask 077
        node -p "'admin:' + require('node:crypto').randomBytes(16).toString('hex')" > admin.txt
    volumes:
      - secrets:/etc/sunwise
  sunwise-a:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-a
    ports:
      - 127.0.0.1:7070:7070
    volumes:
      - data-a:/var/lib/sunwise
      - secrets:/etc/sunwise:ro
  sunwise-b:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-b
    ports:
      - 127.0.0.1:7072:7070
    volumes:
      - data-b:/var/lib/sunwise
      - secrets:/etc/sunwise:ro
  sunwise-c:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-c
    ports:
      - 127.0.0.1:7074:7070
    volumes:
      - data-c:/var/lib/sunwise
      - secrets:/etc/sunwise:ro

volumes:
  secrets:
  data-a:
  data-b:
  data-c:
