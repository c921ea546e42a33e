"""The client side of the administrative procedures that take several calls to a cluster.

recovery.py           the procedure behind `moot shards recover`
recovery_messages.py  converts between the types of a recovery and admin.proto
recovery_safety.py    has the survivors save safety copies first
recovery_erasures.py  repeats the erasures that a recovery has lost
lost_hosts.py         resolves the host labels in `moot shards recover --lost`
isolation.py          isolates a command that has halted a shard: `moot shards isolate`
restore_code.py       the procedure behind `moot space restore-code`
replication.py        the procedure behind `moot shards replicate`
history.py            exports a document's history and code for replay
versions.py           fetches the versions of a space's code, to follow renamed fields
converted_state.py    carries an earlier state over to the current code, through the hooks that convert values
links.py              diagnoses a document's links and explains missing values
failed_commands.py    describes the failed commands that nobody retries
support.py            collects the support bundle for a bug report
"""
