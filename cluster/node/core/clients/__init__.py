"""Routes operations from client streams to shard leaders, and returns their responses.

streams.py              the client streams that are connected to this node, and their watches
routes.py               finds a shard's leader and forwards operations to it
call_counter.py         counts the calls to local leaders by gateway, for placement
unreachable_leaders.py  redirects clients to another gateway during a partial network partition
directory.py            looks up the leaders and the code of documents, for steering pages
inflight.py             tracks forwarded operations that await a response
tallies.py              coalesces increments of tallies
balances.py             leases steps from the prepaid balances of spaces
watches.py              the state of one watch: its position, its credit and how to reopen it
watch_groups.py         fans one delta from a leader out to many local watches
watch_failover.py       reopens watches after their leader is lost
presence.py             rate-limits presence updates
document_streams.py     the internal streams that carry links and messages between documents
leases.py               bounds the age of what links and permits know of other documents
listings.py             page tokens for listings that span all shards
aggregates.py           scatter-gather queries for aggregates and index pages
live_queries.py         keeps watched aggregates and index pages up to date
partial_results.py      long-polls all shards for their partial results of one live query
permits.py              asks other documents who may query their rows of a scoped index
feeds.py                feed tokens, and merging the changes that follow them
control.py              queues admin requests that other nodes forward
"""
