"""Brings the operations of client streams to the leaders of shards, and the answers back.

| file | what it does |
|---|---|
| `streams.py` | the client streams that end at this node, and their watches |
| `routes.py` | finds a shard's leader and sends it operations |
| `unreachable_leaders.py` | redirects clients to a gateway that reaches a leader which this node does not reach |
| `inflight.py` | operations that were sent to a peer and are not answered yet |
| `tallies.py` | merges what clients add to tallies |
| `balances.py` | draws what the node may use of the balances of spaces |
| `watches.py` | one watch: its position, its credit, and how it is opened again |
| `watch_groups.py` | watches that their leader serves together |
| `watch_failover.py` | opens watches again that lost their leader |
| `presence.py` | limits how often a connection shows others a new value |
| `document_streams.py` | the streams over which documents follow others and send them something |
| `listings.py` | the page tokens of a listing that goes through all shards |
| `aggregates.py` | asks all shards for their part of an aggregate, or of a page of its index, and merges the parts |
| `live_queries.py` | keeps aggregates and pages up to date that clients watch |
| `live_parts.py` | asks all shards for their parts of one of these, and for the next ones |
| `feeds.py` | the tokens of those who follow an aggregate, and what all shards have behind them |
| `control.py` | operators' calls that travel between nodes like operations |
"""
