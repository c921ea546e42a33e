"""Communication between node cores: frames, traffic classes and heartbeats.

delivery.py     decides from receipts whether this node's data reaches a peer
frames.py       encodes and decodes frames, which carry one turn's messages for one peer
lanes.py        the three traffic classes between two nodes, each with its own connection
liveness.py     node-level heartbeats, which replace per-group heartbeats
pacing.py       slows the heartbeats between nodes that do not depend on each other
receipts.py     the acknowledgements of data that heartbeats carry
redials.py      decides when to replace the connections to a peer
round_trips.py  estimates the network's round trip to a peer from heartbeats
"""
