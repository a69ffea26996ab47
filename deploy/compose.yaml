# Five nodes, a replicator next to each, and a client that submits operation-1, operation-2, ... every ten seconds:
#
#   docker compose -f deploy/compose.yaml up --build
#
# Nodes listen on ports 5001 to 5005 and replicators on 6001 to 6005, also at 127.0.0.1 of this host, so that raftctl works with its
# defaults. This cluster has neither TLS nor access rules, as RAFT_INSECURE and REPLICATOR_INSECURE say. So publish its ports only at
# 127.0.0.1, where other hosts cannot connect.
name: raft

# Only node1 and q4node1 build the two images, because builds of the same tag can collide. The other services use these images, and must
# not look for them in a registry.
x-node: &node
  image: raft-node
  pull_policy: never
  networks: [raft-net]
  restart: on-failure
  # After SIGTERM, a node transfers leadership and forwards requests for two more seconds.
  stop_grace_period: 20s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-replicator: &replicator
  image: raft-replicator
  pull_policy: never
  networks: [raft-net]
  restart: on-failure
  stop_grace_period: 10s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

x-peers: &peers 1=node1:5001,2=node2:5002,3=node3:5003,4=node4:5004,5=node5:5005

services:
  node1:
    <<: *node
    build: {context: .., dockerfile: deploy/Dockerfile, args: [RAFTLOG_COMMIT], target: raft-node}
    environment:
      RAFT_ID: "1"
      RAFT_INSECURE: "true"
      RAFT_LISTEN: 0.0.0.0:5001
      RAFT_HTTP_LISTEN: 0.0.0.0:8001
      RAFT_PEERS: *peers
      RAFT_REPLICATOR: http://q4node1:6001
    healthcheck:
      test: [CMD, /raftctl, --endpoints, "127.0.0.1:5001", health]
      interval: 5s
      start_period: 30s
    ports: ["127.0.0.1:5001:5001", "127.0.0.1:8001:8001"]
    volumes: ["node1:/var/lib/raftlog"]

  node2:
    <<: *node
    environment:
      RAFT_ID: "2"
      RAFT_INSECURE: "true"
      RAFT_LISTEN: 0.0.0.0:5002
      RAFT_HTTP_LISTEN: 0.0.0.0:8002
      RAFT_PEERS: *peers
      RAFT_REPLICATOR: http://q4node2:6002
    healthcheck:
      test: [CMD, /raftctl, --endpoints, "127.0.0.1:5002", health]
      interval: 5s
      start_period: 30s
    ports: ["127.0.0.1:5002:5002", "127.0.0.1:8002:8002"]
    volumes: ["node2:/var/lib/raftlog"]

  node3:
    <<: *node
    environment:
      RAFT_ID: "3"
      RAFT_INSECURE: "true"
      RAFT_LISTEN: 0.0.0.0:5003
      RAFT_HTTP_LISTEN: 0.0.0.0:8003
      RAFT_PEERS: *peers
      RAFT_REPLICATOR: http://q4node3:6003
    healthcheck:
      test: [CMD, /raftctl, --endpoints, "127.0.0.1:5003", health]
      interval: 5s
      start_period: 30s
    ports: ["127.0.0.1:5003:5003", "127.0.0.1:8003:8003"]
    volumes: ["node3:/var/lib/raftlog"]

  node4:
    <<: *node
    environment:
      RAFT_ID: "4"
      RAFT_INSECURE: "true"
      RAFT_LISTEN: 0.0.0.0:5004
      RAFT_HTTP_LISTEN: 0.0.0.0:8004
      RAFT_PEERS: *peers
      RAFT_REPLICATOR: http://q4node4:6004
    healthcheck:
      test: [CMD, /raftctl, --endpoints, "127.0.0.1:5004", health]
      interval: 5s
      start_period: 30s
    ports: ["127.0.0.1:5004:5004", "127.0.0.1:8004:8004"]
    volumes: ["node4:/var/lib/raftlog"]

  node5:
    <<: *node
    environment:
      RAFT_ID: "5"
      RAFT_INSECURE: "true"
      RAFT_LISTEN: 0.0.0.0:5005
      RAFT_HTTP_LISTEN: 0.0.0.0:8005
      RAFT_PEERS: *peers
      RAFT_REPLICATOR: http://q4node5:6005
    healthcheck:
      test: [CMD, /raftctl, --endpoints, "127.0.0.1:5005", health]
      interval: 5s
      start_period: 30s
    ports: ["127.0.0.1:5005:5005", "127.0.0.1:8005:8005"]
    volumes: ["node5:/var/lib/raftlog"]

  q4node1:
    <<: *replicator
    build: {context: .., dockerfile: deploy/Dockerfile, args: [RAFTLOG_COMMIT], target: raft-replicator}
    environment:
      RAFT_ID: "1"
      RAFT_REPLICATOR_NAME: q4node1
      REPLICATOR_INSECURE: "true"
      REPLICATOR_LISTEN: 0.0.0.0:6001
      REPLICATOR_HTTP_LISTEN: 0.0.0.0:9001
    ports: ["127.0.0.1:6001:6001", "127.0.0.1:9001:9001"]
    volumes: ["q4node1:/var/lib/raftlog"]

  q4node2:
    <<: *replicator
    environment:
      RAFT_ID: "2"
      RAFT_REPLICATOR_NAME: q4node2
      REPLICATOR_INSECURE: "true"
      REPLICATOR_LISTEN: 0.0.0.0:6002
      REPLICATOR_HTTP_LISTEN: 0.0.0.0:9002
    ports: ["127.0.0.1:6002:6002", "127.0.0.1:9002:9002"]
    volumes: ["q4node2:/var/lib/raftlog"]

  q4node3:
    <<: *replicator
    environment:
      RAFT_ID: "3"
      RAFT_REPLICATOR_NAME: q4node3
      REPLICATOR_INSECURE: "true"
      REPLICATOR_LISTEN: 0.0.0.0:6003
      REPLICATOR_HTTP_LISTEN: 0.0.0.0:9003
    ports: ["127.0.0.1:6003:6003", "127.0.0.1:9003:9003"]
    volumes: ["q4node3:/var/lib/raftlog"]

  q4node4:
    <<: *replicator
    environment:
      RAFT_ID: "4"
      RAFT_REPLICATOR_NAME: q4node4
      REPLICATOR_INSECURE: "true"
      REPLICATOR_LISTEN: 0.0.0.0:6004
      REPLICATOR_HTTP_LISTEN: 0.0.0.0:9004
    ports: ["127.0.0.1:6004:6004", "127.0.0.1:9004:9004"]
    volumes: ["q4node4:/var/lib/raftlog"]

  q4node5:
    <<: *replicator
    environment:
      RAFT_ID: "5"
      RAFT_REPLICATOR_NAME: q4node5
      REPLICATOR_INSECURE: "true"
      REPLICATOR_LISTEN: 0.0.0.0:6005
      REPLICATOR_HTTP_LISTEN: 0.0.0.0:9005
    ports: ["127.0.0.1:6005:6005", "127.0.0.1:9005:9005"]
    volumes: ["q4node5:/var/lib/raftlog"]

  client:
    <<: *node
    entrypoint: [/raftctl]
    command: [client, --interval, 10s]
    environment:
      RAFTCTL_ENDPOINTS: node1:5001,node2:5002,node3:5003,node4:5004,node5:5005
      RAFTCTL_REPLICATORS: q4node1:6001,q4node2:6002,q4node3:6003,q4node4:6004,q4node5:6005

networks:
  raft-net:
    name: raft-net

volumes:
  node1:
  q4node1:
  node2:
  q4node2:
  node3:
  q4node3:
  node4:
  q4node4:
  node5:
  q4node5:
