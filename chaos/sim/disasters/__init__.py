"""Simulator runs with disasters, and a simulated operator who repairs the cluster using the CLI's code.

Other simulator runs never lose a majority, and their checkers rely on that. Disaster runs use the same nodes, network and
faults, but have their own workload and checkers (`chaos.checkers.disasters`).

An episode is a scripted disaster. The source of a recovery is the replica from which a shard is recovered.

draw.py                generates the scenario for a seed
run.py                 the phases of a run
world.py               the simulated world, and nodes that a command can halt
machines.py            machines that join, are destroyed, or are restored from the archive
admin.py               a node's AdminService, and the operator's connection to it
injector.py            injects the random disasters
composer.py            performs the steps of a composed run
stops.py               stops replicas during a composed run
custody.py             the operator's decisions about retired copies
episodes.py            the registry of episodes, and the basic ones
ancestor_episodes.py   episodes in which a plan compares a position in a child's log with one in its parent's
archive_episodes.py    episodes in which the archive keeps its ID but loses data
base_episodes.py       episodes in which a base counts as complete, but a restore needs more
cold_episodes.py       episodes in which a restore replays commands that were logged around an offload
confirmation_episodes.py  episodes in which an operator relies on the confirmation of an erasure
copy_episodes.py       episodes in which only a replica of the parent shard has a child's range
diagnosis_episodes.py  episodes that test the claims and remedies of `moot status`
election_episodes.py   episodes in which voters could elect a leader beside a recovered shard
erasure_episodes.py    episodes in which a survivor ships an old erasure again
expiry_episodes.py     episodes in which documents with `delete_after` outlive a disaster
file_episodes.py       episodes in which a large file could be erased or left out of the archive
history_episodes.py    episodes in which a recovery leaves one copy of some command history
refill_episodes.py     episodes in which a node uploads objects again that the store has lost or corrupted
identity_episodes.py   episodes in which the archive does not belong to the running cluster
isolation_episodes.py  episodes in which a command is isolated after the leader has run it
upgrade_episodes.py    episodes that restore the data of release 0.3 after an isolation
lagging_episodes.py    episodes in which a lagging copy of a parent is the last copy of its child
timeline_episodes.py   episodes in which nodes are lost while a timeline is only partly archived
load_episodes.py       episodes in which a node could install a base without all of its checkpoints
overlap_episodes.py    episodes in which the archived histories of two shards cover the same hashes
plan_episodes.py       episodes in which a recovery or restore is planned from incomplete information
range_episodes.py      episodes in which a recovery has two copies of a hash range
remedy_episodes.py     episodes in which the usual remedy for a halt cannot work
removal_episodes.py    episodes in which a recovery fails to keep or to stop a replica that it replaces
replication_episodes.py episodes in which the operator changes the replication factor
rerun_episodes.py      episodes in which a recovery depends on an earlier run's plan or record
restored_episodes.py   episodes in which a restored cluster is lost before its own archive is complete
retention_episodes.py  episodes in which an outdated base seems to cover the range of a shard that has none
split_episodes.py      episodes in which the archive is missing one side of a split
survivor_episodes.py   episodes in which a surviving replica has data that it cannot serve
unsurveyed_episodes.py episodes in which a node erases a copy that no plan has given up
episode_context.py     the actions from which episodes are written
traffic.py             the workload: clients, splits, moves and deployments
operator.py            the operator, who follows the recommendations of `moot status`
"""
