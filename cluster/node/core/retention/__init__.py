"""Keeps a node's caches, logs and history within their limits of size and age.

eviction.py      keeps the document caches within the node's memory budget
log_budget.py    limits the total size of the logs, on disk and in memory
log_age.py       truncates the logs of idle shards by age
history.py       deletes expired history in the background
purger.py        schedules the purges of deleted spaces and erased documents
read_reports.py  reports reads to the leaders of expiring documents
"""
