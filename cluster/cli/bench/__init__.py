"""`moot bench`: the commands that run benchmarks.

commands.py    `moot bench`
neighbours.py  the output of `moot bench runaways --workload`
features.py    `moot bench features`
peers.py       `moot bench peers`
transfer.py    `moot bench transfer`
rooms.py       `moot bench rooms`
editors.py     `moot bench editors`
pauses.py      `moot bench pauses`
operations.py  `moot bench operations`
failures.py    `moot bench failures`
search.py      `moot bench search`
scale.py       `moot bench scale`
regions.py     `moot bench regions`
typed.py       `moot bench typed`
"""
