"""Benchmarks with real nodes on this machine.

The commands of `moot bench`:

send.py       rate and latency of messages, also compared with etcd
peers/        the same counter and orders on Moot, workerd, Restate, etcd, Redis and NATS
http.py       what a POST costs a node, beside the same message by gRPC
failover.py   how long writes pause when a leader is killed, paused or transferred, also compared with etcd
flood.py      what others keep of a node while one principal floods it
runaways.py   how long a document waits while its neighbours run away
strangers.py  what callers without an account can make a node hold, and whether others get their answers
recover.py    how fast a cluster restarts when it must replay its whole log
idle.py       CPU and memory of thousands of groups that are not used
grow.py       what a cluster costs as it fills up
gossip.py     how soon a crash is noticed, also compared with serf
aggregate.py  how long it takes to ask for an aggregate over many documents
crowd.py      what many users of one process cost: a connection each, a stream each, one stream
overload.py   what is left of a cluster that is asked for more than it can do: `moot bench crowd --overload`
watch.py      what pages cost that watch documents: CPU for a delta, its way in ms, memory
query.py      live queries: how soon pages follow a change, and CPU beside watching a document
links.py      how soon a document sees a change of another one, and what that costs
services.py   three small services as documents, together and apart, and as processes with gRPC
tally.py      additions to one tally, with a gateway that is killed
views.py      what a change costs in large documents and with many viewers (one process, no nodes)
steps.py      how long a whole budget of steps takes, for each kind of operation (one process, no nodes)
wasm.py       what a document costs in each language (one process, no nodes)

What they use, and comparisons:
measuring.py  what all of them need, and what a benchmark is
lists.py      the load generator of `query`
pages.py      the load generator of `watch`: many WebSockets in a process of its own
runaway_document.py  the document type of `runaways`
relay.py      the document type of `links`
grpc_shop.py  the services of `services` without Moot
load.py       the load generator of `send` and `grow`, a process of its own
etcd.py       a local etcd cluster, and a benchmark of it alone
calls.py      single calls, and the smallest server of `grpc.aio`: `python -m chaos.bench.calls`
h2load.py     loads a server with h2load, a generator written in C
codec.py      compares msgspec with protobuf: `python -m chaos.bench.codec`
frames.py     what compressing frames between nodes saves and costs: `python -m chaos.bench.frames`
"""
