"""Tests with clusters of real processes on this machine.

processes.py       starts, kills and inspects the nodes of a cluster
tasks.py           runs tasks beside a block, or until the first one ends
users.py           clients and their tasks, for the three loads: load.py, audience.py and full_disks.py
load.py            clients that write without pause, and a check that no write was lost
days.py            the stories of `chaos.sim.days` with real nodes: `moot chaos days --live`
soak.py            these stories for minutes or hours beside many viewers: `--minutes`
audience.py        the slow load of a soak
full_disks.py      clients of a cluster whose disks are filled and emptied: `moot chaos disks`
small_disks.py     these disks, and the program that fills them
drill/             disasters and their repair: `moot chaos drill`
viewers.py         the process with its viewers, each with a session of its own
tally.py           the document type that they use
pauses.py          which fault explains why somebody had to wait
usage.py           whether nodes use more and more memory or open files
"""
