"""Pure planning logic for an operator's recovery from quorum loss.

planner.py    the procedure and the planner; start here
surveys.py    its input: surviving replicas and archived histories
ranges.py     assigns one source to every hash range, for restores as well
sources.py    chooses the best source for one shard
omissions.py  warns about copies that have more than the plan keeps
copies.py     finds the sources that displace another copy
timelines.py  rejects a shard whose quorum is in an abandoned timeline
plan.py       its output
"""
