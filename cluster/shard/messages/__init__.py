"""The messages that nodes exchange about shards. They are plain data.

ready.py       the output of one turn of a node, and the messages about shards and their replicas
files.py       messages about large files
placement.py   reports to the placement controller, and its orders
halts.py       messages about a command that has halted a replica or parked a document
leases.py      messages that renew the leases of links and permits
pieces.py      the flow control of a link
copies.py      messages about retired copies
divergence.py  messages about documents whose replicas have diverged
"""
