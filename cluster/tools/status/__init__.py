"""The operator's view of a running cluster. The CLI and the dashboard share this package, so they report the same results.

status.py               queries every node and merges the responses: `moot status --json`
model.py                the one model of the cluster from which the next seven modules derive their statements
verdict.py              the state, the fault tolerance and the failure table
findings.py             all findings, most urgent first
outages.py              the errors about nodes, disks, replicas and shards, each root cause before its consequences
remedies.py             the remedies for outages, with their preconditions
archive_findings.py     the findings about the archive
incomplete_replicas.py  the incomplete copies of the shards
replication.py          the progress of shards toward the replication factor
finding.py              the format of a finding
halts.py                the remedies for halted replicas, frozen documents and failed commands
blocked_shards.py       the remedy if no voter of a shard can rebuild the others
latency_attribution.py  attributes high latency to documents, principals and spaces
bottlenecks.py          other causes of latency: disks, the network, failing code, workers and clients
runaway_documents.py    documents that are in a loop of messages, are backing off, or have stalled asks
divergences.py          merges the nodes' reports of documents whose replicas diverged
load.py                 the current load on the nodes: `moot top`
version_skew.py         the Moot and Python versions that the nodes run
retired_copies.py       lists and describes the retired copies of all nodes
lost_code.py            finds code that no running node has
readiness.py            checks whether a cluster is healthy, and waits until it is
"""
