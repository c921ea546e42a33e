"""The commands that report on a running cluster.

commands.py     `moot status`, `nodes`, `where`
report.py       renders the output of `moot status`
nodes_why.py    `moot nodes --why`
round_trips.py  `moot nodes --round-trips`
top.py          `moot top`
dashboard.py    `moot dashboard`
support.py      `moot support bundle`
"""
