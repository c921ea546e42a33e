# A secure three-node cluster on one machine, for evaluation. See README.md in this directory for the commands.

x-node: &node
  image: moot
  restart: unless-stopped
  # A hung node is terminated by a signal, which it would ignore if it ran as PID 1.
  init: true
  # Long enough for the node to serve for shutdown_delay_ms (5 s), and then transfer its leaderships.
  stop_grace_period: 35s
  # A node uses at most one core. Limit its memory too, so that runaway document code cannot exhaust the machine.
  mem_limit: 2560m # see "Limit memory" in README.md
  sysctls: {net.ipv4.tcp_slow_start_after_idle: 0} # see "Distant nodes" in README.md
  read_only: true
  tmpfs: ["/tmp:size=64m"]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  secrets: [moot]

x-environment: &environment
  MOOT_INITIAL_NODES: n1=n1:7400:7401:7402,n2=n2:7400:7401:7402,n3=n3:7400:7401:7402
  MOOT_SECRETS_FILE: /run/secrets/moot
  # The name by which clients on this machine reach the published port.
  MOOT_CLIENT_NAMES: localhost

services:
  n1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
    environment: {<<: *environment, MOOT_NODE_ID: n1}
    volumes: ["n1:/var/lib/moot/data"]
    ports: ["7400:7400"]
  n2:
    <<: *node
    depends_on: [n1]
    environment: {<<: *environment, MOOT_NODE_ID: n2}
    volumes: ["n2:/var/lib/moot/data"]
  n3:
    <<: *node
    depends_on: [n1]
    environment: {<<: *environment, MOOT_NODE_ID: n3}
    volumes: ["n3:/var/lib/moot/data"]

secrets:
  moot:
    file: ./moot.secrets

volumes:
  n1:
  n2:
  n3:
