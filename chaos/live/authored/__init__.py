"""Runs an author's chaos test against real processes: `moot chaos live`.

run.py                    one run: starts a cluster, runs the actors while injecting faults, and checks the result
schedule.py               the fault schedule
schedule_file.py          parses and validates a schedule file
impact.py                 decides which faults affect a node or link
injector.py               injects and heals the scheduled faults
tested_cluster.py         the interface to the cluster under test, which has two implementations:
    temporary_cluster.py  a temporary local cluster, which supports every fault
    running_cluster.py    an existing cluster, which supports only the faults that its operators allow
network.py                a fault-injecting proxy for the traffic between nodes
relay.py                  the TCP relay on which that proxy is built
callers.py                how that proxy finds the node that has dialled a connection
links.py                  the model of one directed link, given the topology and the faults
actors.py                 the actors and workers, each with its own client
web.py                    sends an actor's HTTP requests
log.py                    replays one document's history
histories.py              follows all histories and checks every state
merge.py                  merges the histories of several documents by cause
leader_tracker.py         tracks the leader of the document's shard
continuation.py           simulates the rest of a test's duration in memory
findings.py               the violations found so far
guard.py                  cleans up the cluster, even if the run is killed
record.py                 the record of a run, from which the report is built
report/                   the HTML report
"""
