"""The commands that run a cluster on this machine.

commands.py         `moot up`, `down`, `kill`, `pause`, `restart`
supervisor.py       restarts stuck nodes of `moot up`
dashboard.py        the dashboard of `moot up`
project_workers.py  runs workers for `moot up`
demo.py             `moot demo`
play.py             `moot play`
"""
