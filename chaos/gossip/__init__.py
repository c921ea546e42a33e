"""A simulator for gossip alone: up to a thousand real gossip cores in one thread, in simulated time (`moot chaos gossip`).

network.py         the simulated network and its faults
run.py             runs a cluster through phases of faults, and compares the measurements with targets
modelled_peers.py  one real core among thousands of stateless modelled peers
"""
