"""The implementation of `moot play`: a multi-user web page with a button that kills the leader of its documents.

run.py      starts three nodes, the documents and the web server
house.py    a bot that plays cards, invites guests to the chat and posts events there
nodes.py    kills the leader, measures the failover time and restarts the node
guests.py   authenticates guests and assigns their principals
server.py   serves the page and proxies its sessions to a node
static/     the page

All user actions go through documents from `cluster.examples`: lobby, chat, cursors and cards.

Invariant: nodes listen only on loopback. Only the page's port can be exposed to a network, and it requires the access code.
"""
