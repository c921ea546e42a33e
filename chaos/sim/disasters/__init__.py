"""Disasters in the middle of a run, and an operator who repairs them with the code of the CLI.

The other runs of the simulator never lose a majority, and their checkers rely on that. These runs use the same nodes, network
and faults, with their own workload and checkers.

plan.py        the disasters of a run, as data
draw.py        draws the scenario of a seed
run.py         the phases of a run
world.py       the world, and nodes that a command can halt
machines.py    machines that join, are destroyed, or are restored from the archive
admin.py       AdminService of a node, and the operator's connection to it
strikes.py     carries out the random disasters
episodes.py    scripted disasters, by name
archive_episodes.py  those in which an archive keeps its id
copy_episodes.py  those in which the last copy of a range is in a replica of its parent
file_episodes.py  those in which no running replica names a large file
identity_episodes.py  those in which the archive holds another history
isolation_episodes.py  those in which a command is isolated although the leader has run it
line_episodes.py  those in which the source of a recovery is lost while it ships its log again
plan_episodes.py  those in which a plan lacks a fact: of a silent node, a pack, or a lost split
range_episodes.py  those in which a recovery has two copies of a hash range
split_episodes.py  those in which the archive lacks one side of a split
survivor_episodes.py  those in which the only survivor has more than it can serve
stage.py       the steps from which episodes are written
traffic.py     clients, splits, moves and deployments
operator.py    follows the recommendations of `moot status`

The checkers are in `chaos.checkers.disasters`.
"""
