"""The node process, which connects the node core to clocks, sockets and a disk. Only this package depends on all others.

| File | Purpose |
|---|---|
| `node.py` | starts and stops all components; start reading here |
| `assembly/` | builds the components of a node and wires them together |
| `router/` | a stateless node that only serves clients |
| `loop.py` | drives the node core, and performs its writes, syncs (group commit), sends and deliveries |
| `garbage.py` | schedules garbage collections between turns |
| `allocator.py` | returns freed memory to the operating system |
| `code_analysis.py` | does most of the compilation of document code in a thread |
| `native_code.py` | compiles WebAssembly modules in a child process, and caches the result |
| `stall_heartbeats.py` | sends heartbeats while a long step blocks the event loop |
| `own_clock.py` | logs the skew of this machine's clock |
| `halt_log.py` | logs each halt of a replica |
| `long_turns.py` | logs what the node was doing during a slow turn |
| `backend.py` | implements the gateway's interface to the node |
| `membership/` | finds the cluster at startup, and tracks its members |
| `admin/` | implements the admin API |
| `security.py` | holds the credentials and TLS state of a node in a secure cluster |
| `issuer_keys.py` | fetches the signing keys of OpenID Connect issuers |
| `system_document.py` | sends the node's own commands, mostly to the system document |
| `leader_transfer.py` | transfers leadership before shutdown and while the node is drained |
| `rotation.py` | tells load balancers whether the node is ready |
| `client_spread.py` | rebalances client connections across nodes |
| `guard.py` | interrupts document code that uses too much time or memory |
| `poison.py` | detects commands that crash the process |
| `watchdog.py` | ends the process if a command does not finish |
| `power_loss.py` | detects whether the machine went down while the node was running |
| `stuck_reads.py` | detects and quarantines reads that hang the process |
| `guest_spaces.py` | determines which spaces admit guests |
| `public_pages.py` | determines which spaces may serve public pages |
| `resource_usage.py` | measures disk and memory usage |
| `sizing.py` | the manual's formulas for the resources of a node |
| `safety_copies.py` | saves and expires the copies of the data directory from before quorum recoveries |
| `disk_space.py` | restricts writes as the disk fills up |
| `open_files.py` | budgets the process's file descriptors |
| `archiving.py`, `object_store.py` | uploads objects to the archive; the client for its object store or directory |
| `folder_objects.py` | the store of an archive that is a directory |
| `archive_mount.py` | detects that such a directory is not mounted |
| `archive_endpoint.py` | detects that the archive's URL leads to a copy at another endpoint |
| `archive_reads.py` | downloads objects from the archive |
| `retention.py` | deletes expired objects from the archive |
| `base_checks.py` | verifies a base backup before the objects that it replaces are deleted |
| `node_metrics.py`, `call_times.py` | computes the node's gauges and counters; records call latency |
| `peer_packets.py` | counts TCP retransmissions to each peer |
| `handler_failures.py` | records, counts and logs failures of document code |
| `labelled_metrics.py` | computes metrics per space, shard and peer |
| `metrics.py` | exports the metrics to Prometheus |
| `tracing.py`, `span_export.py` | samples calls for tracing; exports spans through OpenTelemetry |
| `divergence_hook.py` | test hook: makes replicas diverge |
| `meter_hook.py` | test hook: disables step metering |
"""
