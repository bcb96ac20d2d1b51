# Runs three nodes on one machine, for evaluation. Start them in the root of the repository:
#   docker compose --file deploy/compose.yaml up --build --detach --wait
#   docker compose --file deploy/compose.yaml exec node-1 raft-node status
# The network is internal, so the nodes can trust it (PLACEMENT_INSECURE_PEERS). README.md describes the changes for TLS and
# for external clients.

name: placement-center

x-node: &node
  image: placement-center:0.16.0
  # Only the first service builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  restart: unless-stopped
  # Each node has a volume for /tmp, where backups that are piped in or compressed are unpacked.
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 45s
  # By default, Docker keeps all logs, which can fill the disk that the nodes use.
  logging:
    driver: json-file
    options: { max-size: "20m", max-file: "5" }
  networks: [cluster]
  healthcheck:
    test: ["CMD", "node", "/opt/placement-center/healthcheck.mjs"]
    interval: 10s
    timeout: 5s
    start_period: 60s
    retries: 3

x-environment: &environment
  PLACEMENT_CLUSTER_ID: compose
  PLACEMENT_ADDRESSES: &addresses "node-1:7001,node-2:7001,node-3:7001"
  PLACEMENT_LISTEN: "0.0.0.0:7001"
  PLACEMENT_HTTP: "0.0.0.0:8001"
  PLACEMENT_DATA: /var/lib/placement-center/data
  PLACEMENT_INSECURE_PEERS: "true"
  PLACEMENT_ENDPOINTS: *addresses
  HEALTHCHECK_URL: "http://127.0.0.1:8001/readyz"

services:
  node-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    hostname: node-1
    environment:
      <<: *environment
      PLACEMENT_ADVERTISE: "node-1:7001"
    volumes: ["node-1:/var/lib/placement-center", "/tmp"]

  node-2:
    <<: *node
    hostname: node-2
    environment:
      <<: *environment
      PLACEMENT_ADVERTISE: "node-2:7001"
    volumes: ["node-2:/var/lib/placement-center", "/tmp"]

  node-3:
    <<: *node
    hostname: node-3
    environment:
      <<: *environment
      PLACEMENT_ADVERTISE: "node-3:7001"
    volumes: ["node-3:/var/lib/placement-center", "/tmp"]

networks:
  cluster:
    internal: true

volumes:
  node-1: {}
  node-2: {}
  node-3: {}
