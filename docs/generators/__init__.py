"""The generators of the manual's reference pages. `make pages` runs them.

settings.py      prints docs/settings.md
consent.py       prints docs/consent.md, with current tables of the admin calls
client.py        prints docs/authoring/python-client.md
workers.py       prints docs/authoring/python-workers.md
commands.py      prints docs/cli.md
authoring.py     prints docs/authoring/reference.md
format_rules.py  prints docs/internals/formats.md, with a current list of the rules of bundle formats
javascript.py    prints docs/authoring/javascript-client.md
"""
