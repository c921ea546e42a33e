"""Tests with clusters of real processes on this machine.

processes.py        starts, kills and inspects the nodes of a cluster
tasks.py            structured concurrency helpers for asyncio tasks
workload.py         the base class of the workloads in load.py, viewer_workload.py and full_disks.py
load.py             a continuous write workload, and a check that no write was lost
days.py             the scenarios of `chaos.sim.days` on real nodes: `moot chaos days --live`
days_soak.py        a soak test that repeats those scenarios with many viewers: `--minutes`
viewer_workload.py  the workload of that soak test
soak/               a soak test with mixed load through routers: `moot chaos soak`
full_disks.py       a test that repeatedly fills and empties the nodes' disks: `moot chaos disks`
small_disks.py      the small tmpfs disks for that test
routers.py          a test that repeatedly kills and replaces routers: `moot chaos routers`
drill/              disaster recovery drills: `moot chaos drill`
hooks.py            runs setup functions in node processes before they start
authored/           an author's chaos test: `moot chaos live`
history/            a black-box linearizability test under faults: `moot chaos history`
viewers.py          a subprocess that runs many viewers, each with its own session
tally.py            the document type for the soak and disk tests
pauses.py           attributes client-visible pauses to faults
usage.py            detects memory and file descriptor leaks in nodes
"""
