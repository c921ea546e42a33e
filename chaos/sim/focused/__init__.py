"""Short, dense runs that are audited at their rarest moments: `moot chaos sim --focused`.

draw.py         generates the scenario of a seed: one feature, one or two mechanisms, and a few BUGGIFY sites
tracks.py       generates its faults: a few kinds, which repeat throughout the run
world.py        omits the workloads that the seed has not chosen
moments.py      selects the rare moments of a run, and the node to destroy at each
branches.py     forks the run at those moments, and audits each branch
"""
