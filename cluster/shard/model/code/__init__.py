"""Deployed code: the deployments of spaces, and the programs that nodes have compiled from them.

deployments.py       a space's deployments, and which code a document upgrades to
routes.py            the versions between two codes, and the renames on that route
rollbacks.py         predicts what a rollback drops, resets and cancels
converted_values.py  keeps code from reading values that a hook has converted for other code
shortcuts.py         whether a document may skip deployments after a failed upgrade
differences.py       whether deployments change what a document does or exports
link_filters.py      what the deployed code of their sources withholds from links
unlisted_code.py     upgrades from code that a space does not list
compilations.py      which nodes have compiled which code
program_cache.py     a node's compiled programs
"""
