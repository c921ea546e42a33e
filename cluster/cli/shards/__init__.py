"""`moot shards`: the commands that inspect, move, split and recover shards.

commands.py          `moot shards list`, `show`, `transfer`, `isolate`
move.py              `moot shards move`
split.py             `moot shards split`
placement.py         `moot shards why`, `freeze`, `thaw`
replicate.py         `moot shards replicate`
retired.py           `moot shards retired list`, `keep`, `give-up`
time.py              `moot shards time`
recover.py           `moot shards recover`
recovery_archive.py  finds and opens the archive for a recovery
"""
