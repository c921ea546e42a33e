"""What operators see of a running cluster. `moot` and the dashboard ask the same questions here, and get the same answers.

status.py       asks every node, and makes one answer of all of them: `moot status --json`
findings.py     the problems in that answer, each with a next step
halts.py        the remedy for each kind of halted replica
isolation.py    isolates a command that has halted a shard: `moot shards isolate`
slowness.py     whose work lets clients wait
bottlenecks.py   what else does: disks, the network, failing code, workers, other clients
divergences.py  documents whose replicas differ, from the reports of all nodes
busy.py         what the nodes work on now: `moot top`
support.py      what a bug report needs
releases.py     which releases and Python versions the nodes have
history.py      the history of one document with its code, ready to be run again
links.py        what a document has of others, and why something is missing
recovery.py     the procedure of `moot shards recover`
recovery_messages.py  its messages to and from nodes
readiness.py    whether a cluster is healthy, and waiting until it is
leader.py       calls that only the leader of a shard can serve
gateways.py     finds a way to every node, from some addresses
calls.py        one call to one node
next_steps.py   what a person can do about an error
rows.py         an answer of a node as JSON
words.py        numbers, sizes and lengths of time as people read them
"""
