"""`moot dashboard`: a web UI in which operators monitor a cluster and change it through `moot` commands that the UI displays.

server.py         serves the UI, a JSON API and a stream of Server-Sent Events
poller.py         polls the cluster every second and keeps five minutes of metrics
shards.py         the shard list, with unhealthy shards first
failures.py       the pending and the recent failures of a space
holders.py        finds the node to ask about a document
history_cache.py  fetches the histories of documents, and drops what has been erased
past_states.py    reconstructs earlier states of a document by replaying its history
search.py         finds documents by their keys and contents
actions.py        the changes that the UI can make, each mapped to a `moot` command
static/           the UI's HTML, CSS and JavaScript; reports also use look.css and scale.js

The dashboard runs in its own process rather than in a node, for two reasons. Pages served by documents share their node's
origin and could call its API, and replaying a long history would block the node.
"""
