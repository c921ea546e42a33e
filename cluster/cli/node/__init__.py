"""`moot node`: the commands that start and administer nodes.

init.py         `moot node init`
start.py        `moot node start`
process.py      the process of a node or supervisor: event loop, signals, exit codes
target.py       the node or host that a command acts on
drain.py        `moot node drain`, `decommission`
maintenance.py  `moot node maintenance`
invite.py       `moot node invite`
upgrade.py      `moot node finish-upgrade`
distrust.py     `moot node distrust`
"""
