# Three nodes for clients on this machine. See docs/guides/containers.md.
#   RAFTER_PASSWORD=... docker compose -f deploy/compose.yaml up --build --wait
name: rafter

x-container: &container
  build:
    context: ..
    dockerfile: deploy/Dockerfile
  read_only: true
  cap_drop: [ALL]

x-node: &node
  <<: *container
  depends_on:
    certificate: {condition: service_completed_successfully}
  restart: unless-stopped
  stop_grace_period: 30s

x-settings: &settings
  RAFTERD_CLUSTER__PODS: 3
  # A node has one client port, and one more for each shard. Publish all of them.
  RAFTERD_NODE__SHARDS: 2
  RAFTERD_CLIENT__ANNOUNCE_HOST: 127.0.0.1
  RAFTERD_PEER__TLS_CA: /tls/peer/ca.crt
  RAFTERD_PEER__TLS_CERTIFICATE: /tls/peer/node-1.crt
  RAFTERD_PEER__TLS_KEY: /tls/peer/node-1.key
  # Clients need the password, but no TLS: their ports are published on loopback only.
  RAFTERD_CLIENT__PLAINTEXT: "true"
  RAFTERD_CLIENT__REQUIREPASS: ${RAFTER_PASSWORD:?choose a password}
  RAFTERCLI_PASSWORD: ${RAFTER_PASSWORD:?choose a password}

services:
  # Creates the certificate that the nodes share, once. It names the node IDs up to 99.
  certificate:
    <<: *container
    entrypoint: [sh, -ec]
    command:
      - |
        cd /tls
        test -d peer && exit
        rm -rf new
        rafterd cert authority new
        rafterd cert node new --id 1 --days 3650 $$(seq -f --host=node-%g 2 99)
        rm new/ca.key
        mv new peer
    network_mode: none
    volumes: ["tls:/tls"]
  rafter-0:
    <<: *node
    hostname: rafter-0
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7379
    ports: ["127.0.0.1:7379-7381:7379-7381", "127.0.0.1:9379:9379"]
    volumes: ["data-0:/data", "tls:/tls:ro", /tmp]
  rafter-1:
    <<: *node
    hostname: rafter-1
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7479
    ports: ["127.0.0.1:7479-7481:7379-7381", "127.0.0.1:9479:9379"]
    volumes: ["data-1:/data", "tls:/tls:ro", /tmp]
  rafter-2:
    <<: *node
    hostname: rafter-2
    environment:
      <<: *settings
      RAFTERD_CLIENT__ANNOUNCE_PORT: 7579
    ports: ["127.0.0.1:7579-7581:7379-7381", "127.0.0.1:9579:9379"]
    volumes: ["data-2:/data", "tls:/tls:ro", /tmp]

volumes:
  data-0:
  data-1:
  data-2:
  tls:
