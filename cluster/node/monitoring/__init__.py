"""Measures and logs the health of a node: latency, resource usage, clock skew and failures.

call_latency.py      records call latency
slow_turns.py        logs what the node was doing during a slow turn
resource_usage.py    measures disk and memory usage
store_presence.py    detects a deleted data directory
peer_packets.py      counts TCP retransmissions to each peer
clock_skew.py        logs the skew of this machine's clock
queued_output.py     stdout and stderr that never block a service
halt_log.py          logs each halt of a replica
handler_failures.py  records, counts and logs failures of document code
"""
