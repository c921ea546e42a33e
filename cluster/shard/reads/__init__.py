"""The read path: serves reads and watches from a shard's applied state, on the leader.

reader.py           serves reads and opens watches
listings.py         reads the pages of document listings
public_files.py     serves public pages and their assets
fanout.py           sends deltas to viewers
bodies.py           encodes the patch or full view in a delta
paused_reads.py     runs gates, policies and views in fibers, and finishes those that pause
rounds.py           the progress of serving one document's viewers
subscribers.py      sends exported values to the documents that link to them
permit_table.py     follows the decisions of other documents' policies, for the subscriber
items.py            serves queries about messages between documents
export_pages.py     builds the pages of a space export
viewers.py          individual viewers and watch groups
watched.py          the viewer state of one watched document
presence.py         the ephemeral values that a document's connections share
totals.py           computes one shard's part of each aggregate
live_queries.py     queries that wait until their result changes
changes.py          reads the pages of feeds
index_pages.py      reads the pages of indexes and searches
outdated.py         finds and upgrades the idle documents whose exports newer code may change
counted_links.py    withholds documents from aggregates while their links are stale
create_on_use.py    creates documents on first use
"""
