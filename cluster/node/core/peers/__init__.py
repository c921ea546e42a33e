"""Communication between node cores: frames, traffic classes and heartbeats.

frames.py       encodes and decodes frames, which carry one turn's messages for one peer
lanes.py        the three traffic classes between two nodes, each with its own connection
liveness.py     node-level heartbeats, which replace per-group heartbeats
pacing.py       slows the heartbeats between nodes that do not depend on each other
round_trips.py  estimates the network's round trip to a peer from heartbeats
"""
