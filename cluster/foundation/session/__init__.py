"""The session protocol, which executes a client's writes exactly once and in order across reconnects and leader changes.

operations.py       operations, replies and deltas, as passed within a node and between nodes
failures.py         conversion between errors and their wire form
identity.py         timestamped session IDs, and idempotency keys that gateways generate
table.py            the server side: the session table that each document keeps for deduplication
forgotten_keys.py   idempotency keys whose responses were evicted from that table
claims.py           the message that carries a user's verified email and groups
runs.py             the compact encoding of many messages or replies in one frame
trace_context.py    trace propagation between processes

client.py           the client side: `ClientSession`, which numbers, sends and retries operations
client_events.py    its input events and output effects
client_writes.py    the writes to one document: sequence numbers, and the effect of a reply on later writes
client_frames.py    the packing of operations into frames
client_watch.py     one watch: its position, its flow-control credit, and resumption
client_liveness.py  failure detection for the gateway
client_backoff.py   delays between retries
client_gateways.py  the gateways that a client knows, and the choice of the next one

spreading.py        rebalancing of clients across gateways
steering.py         redirection of pages to the leaders of their rooms
"""
