"""Disasters and their repair on a throwaway cluster of real processes: `moot chaos drill`.

journal.py         the document type that the clients write to
writers.py         these clients, and the check of what was acknowledged to them
terminal.py        runs `moot` commands, and shows them with their output
disasters.py       causes each disaster, and repairs it
run.py             runs the chosen disasters, and verifies each repair
"""
