"""A node: connects the pump with clocks, sockets and a disk. Only this package knows all the others.

| file | what it does |
|---|---|
| `node.py` | starts and stops everything; begin here |
| `assembly/` | builds the components of a node and wires them together |
| `loop.py` | runs the turns of the pump, and carries out their writes, syncs (group commit), frames and deliveries |
| `code_analysis.py` | does most of the work of compiling code in a thread |
| `native_code.py` | compiles modules of WebAssembly in a child process, and keeps the result |
| `stall_heartbeats.py` | sends heartbeats while one step of a turn takes long |
| `own_clock.py` | logs that the clock of this machine is wrong |
| `halt_log.py` | logs each halt of a replica |
| `long_turns.py` | logs what the node did in a turn that took long |
| `backend.py` | the node as the gateway sees it |
| `membership/` | finds the cluster at start, follows who belongs to it |
| `admin/` | answers operators |
| `security.py` | what a node of a secure cluster has and a plain one has not |
| `issuer_keys.py` | fetches the keys with which other issuers sign the tokens of users |
| `system_document.py` | sends commands of the node itself, most of them to the system document |
| `leader_transfer.py` | transfers leaderships before the node stops and while it is drained |
| `client_spread.py` | asks clients to go to other nodes when this one has clearly more |
| `guard.py` | interrupts author code that uses too much time or memory |
| `poison.py` | finds commands that end the process or do not end |
| `power_loss.py` | finds out whether the machine went down while the node ran |
| `stuck_reads.py` | finds reads that end the process, and has them refused |
| `public_pages.py` | which spaces may have pages for everybody |
| `resource_usage.py` | measures disk and memory |
| `disk_space.py` | says when the disk is too full for commands |
| `open_files.py` | divides the files and sockets that the process may open |
| `archiving.py`, `object_store.py` | stores in the archive what the pump ships; the client of its object store or folder |
| `folder_objects.py` | creates the files of a folder |
| `archive_reads.py` | reads there what the pump wants |
| `retention.py` | deletes from the archive what is outdated |
| `base_checks.py` | first reads the bases that replace it |
| `node_metrics.py`, `call_times.py` | what the node has, does and did, in numbers; how long clients wait for answers |
| `peer_packets.py` | how many packets to other nodes had to be sent again |
| `handler_failures.py` | remembers, counts and logs failures of authors' code |
| `labelled_metrics.py` | the same of each space, shard and peer |
| `metrics.py` | these numbers for Prometheus |
| `tracing.py`, `span_export.py` | which calls are recorded in traces; hands these to OpenTelemetry |
| `divergence_hook.py` | test hook: makes documents diverge |
| `meter_hook.py` | test hook: switches off the charges of the meter |
"""
