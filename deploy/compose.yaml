# Three nodes of a secure cluster on one machine, for trying things out. README.md beside this file has the commands.

x-node: &node
  image: moot
  restart: unless-stopped
  # The kernel ends a node that is stuck with a signal, which process 1 of a container would ignore.
  init: true
  # Longer than a drain: leaderships are handed over before the process ends.
  stop_grace_period: 30s
  # One node may use one core; a runaway document type must not take the machine with it.
  mem_limit: 1g
  read_only: true
  tmpfs: [/tmp]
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
