"""Authentication and authorization of clients, operators and webhooks.

identity.py            caller identity in a plain cluster
plain_cluster.py       the conditions under which a node or router may run without authentication
token_identity.py      token authentication and revocation in a secure cluster
stream_token.py        ends a stream when its token expires without renewal or is revoked
claims.py              writes the claims that `identify` sends to a document
guest_admission.py     restricts guests to their spaces, and rate-limits new ones
logins.py              the identity providers for logins from web pages
roles.py               the roles that admin calls require
audit.py               the audit log
webhook_signatures.py  the signature schemes of webhook providers
webhook_secrets.py     the file of webhook secrets
"""
