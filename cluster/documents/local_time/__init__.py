"""Time zones and cron schedules.

packing.py  converts the IANA database into a file of the bundle, on the machine that deploys
rules.py    the format of that file, and the offsets that a zone's rules give
zones.py    the zones of one bundle, as `tzinfo` objects
cron.py     parses cron expressions, and finds their next firing time

Invariant: every result is a function of the bundle. Neither Python's `zoneinfo` nor a cron library is used, because a bug fix
in either would change the outcome of a replay.
"""
