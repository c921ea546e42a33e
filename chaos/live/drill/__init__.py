"""Disaster recovery drills on a temporary cluster of real processes: `moot chaos drill`.

journal.py         the document type that the clients write to
writers.py         the write workload, and the check of acknowledged writes
terminal.py        runs `moot` commands and prints them with their output
disasters.py       causes and repairs each disaster
run.py             runs the selected disasters and verifies each repair
"""
