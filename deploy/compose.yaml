# Three nodes on one machine, to try a cluster in containers.
# For several machines, see docs/operations/deploy.md.
#
#   docker build -f deploy/Dockerfile -t sunwise:0.1.0 .
#   docker compose -f deploy/compose.yaml up -d
#   docker compose -f deploy/compose.yaml exec sunwise-a sunwise cluster init
#   docker compose -f deploy/compose.yaml up -d --wait
#   curl -X PUT -d hello http://localhost:7070/v1/kv/default/greeting
#   curl http://localhost:7072/v1/kv/default/greeting
#
# "cluster init" is needed once. Each node keeps its identity in its volume, so you can recreate the
# containers. HTTP is published on loopback only. The nodes talk over the network of this project.
name: sunwise

x-node: &node
  image: sunwise:0.1.0
  # The image is built locally, and is not in a registry.
  pull_policy: never
  restart: unless-stopped
  # More than SUNWISE_DRAIN_TIMEOUT: after the drain, the node writes to disk.
  stop_grace_period: 40s
  # At least 1.1 x SUNWISE_MEMORY + 220 MB.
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
  SUNWISE_ALLOWED_HOSTS: sunwise-a,sunwise-b,sunwise-c
  SUNWISE_MEMORY: 256mb
  SUNWISE_SHARDS: "2"
  SUNWISE_DRAIN_TIMEOUT: 20s

services:
  sunwise-a:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-a
    ports:
      - 127.0.0.1:7070:7070
    volumes:
      - data-a:/var/lib/sunwise
  sunwise-b:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-b
    ports:
      - 127.0.0.1:7072:7070
    volumes:
      - data-b:/var/lib/sunwise
  sunwise-c:
    <<: *node
    environment:
      <<: *environment
      SUNWISE_NAME: sunwise-c
    ports:
      - 127.0.0.1:7074:7070
    volumes:
      - data-c:/var/lib/sunwise

volumes:
  data-a:
  data-b:
  data-c:
