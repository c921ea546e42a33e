"""The system shard's state machine: the cluster metadata, implemented as a built-in document type.

The document `system/cluster` holds the shard map, the deployed spaces, the nodes and the isolated commands. It is replicated
like any other document, but its code is trusted and ships with the release. Its state does not contain bundles. A bundle
travels in the deploy command, or in chunks before it, and every replica that applies the command stores the bundle by its hash.

program.py         the document's code: its channels and their handlers
spaces.py          deployments and rollbacks
deletions.py       deletion of spaces
deciders.py        the spaces that decide on access for others, and so retire their keys
chunked_deploy.py  chunked deployment of bundles that are too large for one command
nodes.py           cluster membership and placement settings
access.py          keys, authorities, roles and invitations of a secure cluster
restrictions.py    the restrictions of an authority, which only consent may lift
recoveries.py      recovery of shards from quorum loss
known_access.py    the revocations and deletions that outlast such a recovery
removals.py        the later removals of access that a recovery or restore keeps
balances.py        prepaid quotas of spaces
settings.py        per-space settings
hosts.py           host names of spaces
held_alarms.py     release of the alarms and asks that are held after a restore, and the return of users
"""
