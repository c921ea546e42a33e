"""The checkers for disaster runs (`chaos.sim.disasters`), listed by the name under which they report violations.

| name | invariant | file |
|---|---|---|
| owners | exactly one shard serves each hash | `owners.py` |
| states | every state that is served once existed, even across shards | `journals.py` |
| meanings | a position identifies only one state, and a shard ID only one range | `journals.py`, `owners.py` |
| losses | acknowledged commands are lost only with a higher epoch, and only as announced to the operator | `journals.py` |
| safety_copies | a recovery changes a survivor only after it has saved a copy of its data | `safety_copies.py` |
| repairs | when the operator has finished, every shard accepts commands | `chaos/sim/disasters/run.py` |
| diagnoses | the claims of `moot status` are true, and its first remedy works | `diagnoses.py` |
| replication | every shard reaches a new replication factor, and `moot status` shows the progress | `replication.py` |
| archives | an archive that `moot status` reports as complete can be restored | `archives.py` |
| archives | no new object makes a restore lose commands that the operator has not abandoned | `growth.py` |
| archives | a point-in-time restore omits no archived command silently | `targets.py` |
| archives | the same holds for reordered uploads, damaged objects and retention, in composed runs | `restores.py` |
| archives | corruption makes no restore lose commands silently, even those without an intact copy | `corruption.py` |

`archive_copy.py` lets the checkers read an archive without affecting the run.
"""
