"""The commands that manage the secrets, identity providers, tokens and roles of a secure cluster.

secrets.py    `moot secrets`
authority.py  `moot authority`
token.py      `moot token`
access.py     `moot access`
"""
