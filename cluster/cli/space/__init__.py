"""`moot space`: the commands that act on a space, its code and its data.

commands.py        `moot space list`, `show`, `errors`
aggregate.py       `moot space aggregate`, `find`
feed.py            `moot space feed`
deploy.py          `moot space deploy`, `retry`
rollback.py        `moot space rollback`
check.py           `moot space deploy --check`
code.py            loads code on this machine, and fetches the code of a space
earlier_code.py    what a deployment must consider if a space's code is from an earlier release
restore_code.py    `moot space restore-code`
rebuilding.py      rebuilds the bundles that a source may have given
restore_fields.py  `moot space restore-fields`
explain.py         `moot space explain`
schema.py          `moot space schema`
exporting.py       `moot space export`
importing.py       `moot space import`
restore.py         `moot space restore`
fork.py            `moot space fork`
settings.py        `moot space settings`
usage.py           `moot space usage`, `fund`
delete.py          `moot space delete`
"""
