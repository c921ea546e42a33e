"""`moot bench pauses`: measures the longest turn and the tail latency under steady writes.

runs.py       the benchmark: runs each workload at each size on fresh servers
workloads.py  fills the servers, and writes to them at a steady rate
probe.py      measures the turns inside a node's process
sheet.py      the document type with a large table
"""
