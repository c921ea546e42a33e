"""Authentication and encryption in a secure cluster: secrets, certificates, gossip encryption and tokens.

A cluster is **plain** or **secure**. All nodes of a secure cluster share a set of secrets (`secrets.py`). Each node uses them
to sign its own certificates, so nothing expires while machines are off. The registry in the system document identifies each
node by the fingerprint of its key, so a stolen certificate authority (CA) key is not enough to impersonate a registered node.

secrets.py            the secrets that all nodes share, and the directory in which a node stores them
certificates.py       issuing node and gateway certificates, and reading the identity in one
tls.py                TLS contexts for the peer port and for clients
host_certificates.py  certificates for the host names of spaces
site_certificate.py   an externally issued certificate, and which clients get it
invitation.py         the join token for a new node
router_credential.py  the reusable credential of routers
tokens.py             signing and verifying user tokens
issuers.py            verifying tokens from external identity providers
claim_selection.py    selecting the email address and groups from their tokens
key_sets.py           parsing the keys that those providers publish
gossip_encryption.py  authenticated encryption and replay protection for gossip

This package wraps `cryptography` and `ssl`. A plain cluster does not import it.
"""
