# Adds the workers of the space `notes` to the cluster in compose.yaml. See docs/workers.md for the commands.

services:
  worker:
    image: notes-worker
    command: [worker, ., --space, notes, --context, /run/secrets/worker.toml]
    # Unlimited, because one ask that crashes the process must not stop the worker for all documents.
    restart: unless-stopped
    # Reaps the subprocesses that a crashed Node.js process leaves behind.
    init: true
    # On SIGTERM, running functions have 25 s to finish.
    stop_grace_period: 35s
    mem_limit: 2g
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    env_file: [{path: ./worker-env.secrets, required: false}]
    secrets: [{source: worker, target: worker.toml}]

secrets:
  worker:
    file: ./worker.secrets
