"""The node process, which connects the sans-I/O node core to clocks, sockets and a disk.

This package assembles the layers below it into a server, and performs the I/O that they request.

node.py             starts and stops all components; start reading here
assembly/           builds the components of a node and wires them together
core/               the sans-I/O node core: client streams, watches, heartbeats, snapshots, shard moves and splits
loop.py             drives the node core, and performs its writes, syncs (group commit), sends and deliveries
transport/          connections between nodes
membership/         finds the cluster at startup, and tracks its members
backend.py          implements the gateway's interface to the node
admin/              implements the admin API
router/             (optional) a stateless node that only serves clients
archive/            (optional) reads and writes the archive's object store
restore/            (optional) rebuilds a node's data from the archive of a lost cluster
watchdogs/          protects the process from runaway code, crashes, stalls and resource exhaustion
monitoring/         measures and logs the node's health
telemetry/          exports metrics and traces
code_analysis.py    does most of the compilation of document code in a thread
native_code.py      (optional) compiles WebAssembly modules in a child process, and caches the result
security.py         holds the credentials and TLS state of a node in a secure cluster
issuer_keys.py      fetches the signing keys of OpenID Connect issuers
system_document.py  sends the node's own commands, mostly to the system document
leader_transfer.py  transfers leadership before shutdown and while the node is drained
rotation.py         tells load balancers whether the node is ready
client_spread.py    rebalances client connections across nodes
guest_spaces.py     determines which spaces admit guests
public_pages.py     determines which spaces may serve public pages
sizing.py           the manual's formulas for the resources of a node
safety_copies.py    saves and expires the copies of the data directory from before quorum recoveries
succession.py       starts a new node in the place of one that was removed or lost its volume
divergence_hook.py  test hook: makes replicas diverge
meter_hook.py       test hook: disables step metering
router_failures.py  reports failures of author code from a router to a member
router_issuers.py   lets a router ask a member to refresh the keys of an OpenID Connect issuer
"""
