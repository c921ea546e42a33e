"""The checkers of runs with disasters (`chaos.sim.disasters`), by the name that their violations have.

| name | promise | file |
|---|---|---|
| owners | every hash has exactly one serving owner | `owners.py` |
| states | every state that is served once existed, across shards too | `journals.py` |
| meanings | no position and no shard id ever has two meanings | `journals.py`, `owners.py` |
| losses | acknowledged commands vanish only with a higher epoch, and only as the operator was told | `journals.py` |
| repairs | when the operator is done, every shard accepts commands | `chaos/sim/disasters/run.py` |
| archives | an archive that `moot status` calls complete can be restored | `archives.py` |
| archives | no new object makes a restore lose commands that the operator has not given up | `growth.py` |
"""
