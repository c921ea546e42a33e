"""`moot chaos`: the commands that run the simulator and the fault-injection harnesses in chaos/.

sim.py       `moot chaos sim`, `shrink`
mutants.py   `moot chaos mutants`
authored.py  `moot chaos sim FILE::CLASS`
days.py      `moot chaos days`
disks.py     `moot chaos disks`
drill.py     `moot chaos drill`
routers.py   `moot chaos routers`
soak.py      `moot chaos soak`
gossip.py    `moot chaos gossip`
history.py   `moot chaos history`
live.py      `moot chaos live FILE::CLASS`
privacy.py   `moot chaos privacy`
topology.py  the options --regions and --bandwidth
"""
