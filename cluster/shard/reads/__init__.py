"""Answers reads and serves watches from applied state, at the leader.

reader              answers reads, and holds them until leadership is confirmed
fanout              sends viewers what changed
subscribers         sends documents what others export
items               answers questions about what documents send each other
viewers             single viewers, and crowds of them
watched             one document with viewers
presence            what the connections of one document show each other
totals              adds up what documents give to aggregates
live_queries            questions that wait until their answer is another one
changes             keeps documents in the order in which they have changed for an aggregate
connections         tells documents who watches them
waiting_watches     cancels watches that wait to be opened
create_on_use       creates documents that somebody uses first
"""
