"""Benchmarks that run real nodes on this machine.

The subcommands of `moot bench`:

send.py       write throughput and latency, optionally compared with etcd
features/     the time of every feature through every interface, compared with etcd
peers/        the same counter and order workloads on Moot, workerd, Restate, etcd, Redis and NATS
editors/      keystroke latency and CPU time of Yjs editors, compared with the y-websocket server
rooms/        message rate, latency and CPU time of many small rooms over WebSockets, compared with workerd
pauses/       the longest turn and the p99.9 latency as the data grows, compared with etcd
http.py       the CPU cost of an HTTP POST, compared with the same message over gRPC
typed.py      the cost of typed gRPC writes and watches, compared with generic ones
failover.py   write unavailability when a leader is killed, paused or transferred, optionally compared with etcd
regions/      latency, moves, leader placement, files and failover with delays between the nodes
flood.py      the throughput of other principals while one principal floods a node
runaways.py   the latency of a document while code in its shard's other documents loops forever, for every trigger
unmetered_runaways.py  the same without step metering, for one runaway at a time
neighbours/   the latency of small documents beside heavy work, with preemption on and off: `moot bench runaways --workload`
strangers.py  the memory that unauthenticated clients can tie up, and their effect on other clients
failures.py   whether failed requests and reset connections leave memory flat
recover.py    the restart time of a cluster that must replay its whole log
idle.py       the CPU and memory cost of thousands of idle Raft groups
scale/        how a node's traffic, CPU time and memory grow with the number of nodes
grow.py       how costs scale with the number of stored documents
gossip.py     failure detection time, optionally compared with serf
aggregate.py  the latency of aggregate queries over many documents
search/       first and warm queries over many notes, and the cost of their index, compared with SQLite
transfer.py   the rate and peak memory of exporting a space and importing it into another cluster
crowd.py      the cost of many users in one process: a connection each, a stream each, or one shared stream
overload.py   goodput under overload: `moot bench crowd --overload`
watch.py      the CPU time, latency and memory of watches over WebSockets
query.py      the latency and CPU time of live queries, compared with watching a document
links.py      the latency and CPU time of updates that propagate over links
services.py   three small services, implemented as documents and as gRPC processes
tally.py      the throughput of one tally, optionally while a gateway is killed
views.py      the cost of a change in large documents and with many viewers (in-process, no nodes)
steps.py      the CPU time of a full step budget, for each kind of operation (in-process, no nodes)
wasm.py       the cost of a document in each language (in-process, no nodes)

Supporting modules and baselines:
measuring.py  shared utilities, and the interface of a benchmark
interpreter.py  the interpreter's version, and whether it is an optimized build
lists.py      the load generator of `query`
pages.py      the load generator of `watch`: many WebSockets in a separate process
runaway_clients.py  the clients of `runaways`
runaway_document.py  the document type of `unmetered_runaways`
typescript.py  builds the TypeScript documents of `wasm`, `neighbours` and `features`
relay.py      the document type of `links`
grpc_shop.py  the baseline of `services`, without Moot
load.py       the load generator of `send`, `flood` and `grow`, a separate process
etcd.py       a local etcd cluster
calls.py      a cheap generator of unary gRPC calls
h2load.py     a wrapper for h2load, a load generator written in C
tcp/          writes over real TCP with delays and a thin link, compared with etcd: `python -m chaos.bench.tcp`
codec.py      compares msgspec with protobuf: `python -m chaos.bench.codec`
frames.py     the savings and cost of compressing frames between nodes: `python -m chaos.bench.frames`
"""
