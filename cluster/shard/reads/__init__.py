"""The read path: serves reads and watches from a shard's applied state, on the leader.

reader           serves reads, and queues them until leadership is confirmed
public_files     serves public pages and their assets
fanout           sends deltas to viewers
rounds           the progress of serving one document's viewers
subscribers      sends exported values to the documents that link to them
items            serves queries about messages between documents
export_pages     builds the pages of a space export
viewers          individual viewers and watch groups
watched          the viewer state of one watched document
presence         the ephemeral values that a document's connections share
totals           computes one shard's part of each aggregate
live_queries     queries that wait until their result changes
changes          orders documents by their last change, for feeds
connections      notifies documents when viewers connect and disconnect
waiting_watches  tracks watches that are not yet open, so that they can be cancelled
create_on_use    creates documents on first use
"""
