"""The session protocol, which executes a client's writes exactly once and in order across reconnects and leader changes.

operations       operations, replies and deltas, as passed within a node and between nodes
failures         conversion between errors and their wire form
identity         timestamped session IDs, and idempotency keys that gateways generate
table            the server side: the session table that each document keeps for deduplication
forgotten_keys   idempotency keys whose responses were evicted from that table
trace_context    trace propagation between processes

client           the client side: `ClientSession`, which numbers, sends and retries operations
client_events    its input events and output effects
client_writes    the writes to one document: sequence numbers, and the effect of a reply on later writes
client_watch     one watch: its position, its flow-control credit, and resumption
client_liveness  failure detection for the gateway
client_backoff   delays between retries
client_gateways  the gateways that a client knows, and the choice of the next one

spreading        rebalancing of clients across gateways
steering         redirection of pages to the leaders of their rooms
"""
