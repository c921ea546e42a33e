"""A black-box linearizability test of real processes under faults: `moot chaos history`. See README.md.

run.py              one run: starts a cluster, records a history under faults, and checks it
append_list.py      the document type under test
clients.py          the concurrent clients that record the history
callers.py          their two ways to reach the cluster: sessions, and single calls to a fixed node
operations.py       the operations of a history
nemesis.py          injects the faults, and confirms that each took effect
wall_clock.py       a wall clock that another process can set
stale_reads.py      a planted bug, which the run must detect
check.py            checks a history for linearizability
exports.py          formats a history for Porcupine and Elle
porcupine_check.py  runs Porcupine, if it is installed
porcupine/          the Go program that passes an exported history to Porcupine
result.py           the result of a run, and its verdict
report.py           the HTML report
"""
