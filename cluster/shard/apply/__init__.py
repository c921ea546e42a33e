"""Turns committed entries into document states, answers, events and history. Every replica does the same.

applier      applies one entry: its documents, their history, and the answers
runner       runs the commands that an entry has for one document
task         one entry while it is applied
kinds        the table of the kinds of commands, by which leaders, apply and replays go
run          one command that is about to run
drafts       the leader makes commands from operations
answers      what clients are told about their commands
aborts       the effect of a command that the log aborts or isolates
events       what handlers emitted, until viewers are served
deliveries   documents get what others have sent
upgrades     a document moves to newer code
repairs      an operator patches a document
thaws        an operator decides what a frozen document is
heals        a document begins a new epoch after one of its replicas was outvoted
erasures     an operator erases a document, or its past
shelving     the archive takes the records of documents that nobody uses, and gives them back
forks        a document begins with the past state of another one
"""
