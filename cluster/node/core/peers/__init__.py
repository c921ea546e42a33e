"""Communication between node cores: frames, traffic classes and heartbeats.

backlog.py      the frames that wait for a peer's window, whose flows take turns
compression.py  compression of large frames
delivery.py     decides from receipts whether this node's data reaches a peer
flows.py        which messages must stay in order
frames.py       encodes and decodes frames, which carry one turn's messages for one peer
lanes.py        the three traffic classes between two nodes, each with its own connection
liveness.py     node-level heartbeats, which replace per-group heartbeats
pacing.py       slows the heartbeats between nodes that do not depend on each other
reassembly.py   joins the pieces of large frames
receipts.py     the acknowledgements of data that heartbeats carry
redials.py      decides when to replace the connections to a peer
round_trips.py  estimates the network's round trip to a peer from heartbeats
send_queues.py  flow control, which keeps small requests from queuing behind bulk data
send_window.py  the limit on the bytes in flight to a peer
"""
