"""Turns committed entries into document states, responses, events and history, identically on every replica.

applier.py       applies one entry: loads its documents, runs or resumes their commands and responds to clients
runner.py        runs the commands that an entry has for one document
recording.py     stores the history and the checkpoints that an entry has produced
task.py          the working state of an entry while it is applied
kinds.py         the table of command kinds that leaders, apply and replay share
run.py           the inputs of a command, and the checks that it reaches the intended document
drafts.py        builds commands from client operations on the leader
answers.py       converts outcomes and session verdicts into responses
aborts.py        the effect of a command that is interrupted, or that the log aborts or isolates
deliveries.py    deduplicates messages between documents
upgrades.py      upgrades a document to newer code
repairs.py       applies an operator's patch to a document
repeats.py       records failed commands that nobody retries, and repeats or dismisses them
thaws.py         unfreezes a document with the state that an operator chose
heals.py         raises a document's epoch after one of its replicas was outvoted
endings.py       ends documents that delete themselves or expire
erasures.py      erases a document or its history
purges.py        removes documents entirely, including their keys
cold_storage.py  offloads idle documents to the archive and reloads them
forks.py         creates a document from a past state of another one
imports.py       creates a document from an exported state
"""
