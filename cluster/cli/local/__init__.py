"""The commands that run a cluster on this machine.

commands.py         `moot up`, `down`
faults.py           `moot kill`, `pause`, `restart`, `cut`, `heal`
resize.py           grows and shrinks a running cluster
waiting.py          waits for nodes and routers
regions.py          assigns nodes to regions
relay.py            controls the relay that delays and cuts the links between nodes
relay_process.py    that relay
background.py       starts and stops the relay and the supervisor
supervisor.py       restarts stuck nodes of `moot up`
dashboard.py        the dashboard of `moot up`
project_workers.py  runs workers for `moot up`
demo.py             `moot demo`
play.py             `moot play`
"""
