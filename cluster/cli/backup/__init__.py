"""`moot backup`: the commands that inspect the archive and restore from it.

commands.py        `moot backup`
plan.py            renders the plan of a restore
restore_target.py  locks the directory that a restore writes to
expiry.py          how long the archive keeps erased or deleted data
"""
