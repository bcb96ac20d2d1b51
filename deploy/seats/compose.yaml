# Runs three nodes of the seats service on one machine. Start them in the folder with seats.mjs and the Dockerfile:
#   docker compose up --build --detach --wait
#   curl http://127.0.0.1:3001/seats
# The port for peers is not published, so the nodes can trust their network (INSECURE_PEERS).

name: seats

x-node: &node
  image: seats:1
  # Only the first service builds the image, because concurrent builds of one tag can fail.
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 45s
  # By default, Docker keeps all logs, which can fill the disk that the nodes use.
  logging:
    driver: json-file
    options: { max-size: "20m", max-file: "5" }

x-environment: &environment
  CLUSTER_ID: seats-compose
  ADDRESSES: "seats-1:7001,seats-2:7001,seats-3:7001"
  INSECURE_PEERS: "true"

services:
  seats-1:
    <<: *node
    build: .
    environment:
      <<: *environment
      ADVERTISE: "seats-1:7001"
    ports: ["127.0.0.1:3001:3000"]
    volumes: ["seats-1:/var/lib/seats"]

  seats-2:
    <<: *node
    environment:
      <<: *environment
      ADVERTISE: "seats-2:7001"
    ports: ["127.0.0.1:3002:3000"]
    volumes: ["seats-2:/var/lib/seats"]

  seats-3:
    <<: *node
    environment:
      <<: *environment
      ADVERTISE: "seats-3:7001"
    ports: ["127.0.0.1:3003:3000"]
    volumes: ["seats-3:/var/lib/seats"]

volumes:
  seats-1: {}
  seats-2: {}
  seats-3: {}
