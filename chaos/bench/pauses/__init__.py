"""The benchmarks that measure a node's longest turn.

runs.py        `moot bench pauses`: runs each workload at each size on fresh servers
workloads.py   fills the servers, and writes to them at a steady rate
operations.py  `moot bench operations`: a failover, a deployment and a split of a large shard
probe.py       measures the turns inside a node's process
sheet.py       the document type with a large table
job.py         the document type with an alarm and an ask
"""
