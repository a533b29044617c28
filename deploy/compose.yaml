# Three nodes for clients on this machine. See docs/guides/containers.md.
#   RAFTER_PASSWORD=... docker compose -f deploy/compose.yaml up --build --wait
name: rafter

x-node: &node
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  # No TLS: the peer ports stay on the network of this project, and the others on loopback.
  command: [--insecure]
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]

x-settings: &settings
  RAFTERD_CLUSTER__PODS: 3
  # A node has one client port, and one more for each shard. Publish all of them.
  RAFTERD_NODE__SHARDS: 2
  RAFTERD_CLIENT__ANNOUNCE_HOST: 127.0.0.1
  RAFTERD_CLIENT__REQUIREPASS: ${RAFTER_PASSWORD:?choose a password}
  RAFTERCLI_PASSWORD: ${RAFTER_PASSWORD:?choose a password}

services:
  rafter-0:
    <<: *node
    hostname: rafter-0
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7379
    ports: ["127.0.0.1:7379-7381:7379-7381", "127.0.0.1:9379:9379"]
    volumes: ["data-0:/data", /tmp]
  rafter-1:
    <<: *node
    hostname: rafter-1
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7479
    ports: ["127.0.0.1:7479-7481:7379-7381", "127.0.0.1:9479:9379"]
    volumes: ["data-1:/data", /tmp]
  rafter-2:
    <<: *node
    hostname: rafter-2
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7579
    ports: ["127.0.0.1:7579-7581:7379-7381", "127.0.0.1:9579:9379"]
    volumes: ["data-2:/data", /tmp]

volumes:
  data-0:
  data-1:
  data-2:
