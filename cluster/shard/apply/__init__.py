"""Turns committed entries into document states, responses, events and history, identically on every replica.

applier      applies one entry: loads its documents, stores their history and responds to clients
runner       runs the commands that an entry has for one document
task         the working state of an entry while it is applied
kinds        the table of command kinds that leaders, apply and replay share
run          the inputs of a command that is about to run
drafts       builds commands from client operations on the leader
answers      converts outcomes and session verdicts into responses
incarnations keeps a write from reaching a different document with the same key, and a text edit a different history
aborts       the effect of a command that the log aborts or isolates
events       buffers emitted events until viewers are served
deliveries   deduplicates messages between documents
upgrades     upgrades a document to newer code
repairs      applies an operator's patch to a document
thaws        unfreezes a document with the state that an operator chose
heals        raises a document's epoch after one of its replicas was outvoted
endings      ends documents that delete themselves or expire
erasures     erases a document or its history
purges       removes documents entirely, including their keys
shelving     offloads idle documents to the archive and reloads them
forks        creates a document from a past state of another one
imports      creates a document from an exported state
"""
