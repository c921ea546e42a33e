"""Command execution for documents.

program.py          DocumentProgram: one deployed class with the settings of a space
instance.py         DocumentInstance: one in-memory document, which commits or rolls back each command
command_gate.py     CommandGate: decides whether a principal may run a command
triggers.py         resolves alarms, answers, connection changes and message results to handlers
unattended.py       defines which failures nobody retries, and how each is repeated
failures.py         builds the outcome of a command that did not succeed
presence.py         DocumentPresence: validates presence values, and decides who sees them
read_input.py       runs the hooks of the records in view arguments and presence values
remote_policies.py  the sources of a document's remote policies, and its viewers' verdicts
answers.py          redacts hidden tallies and Text values from stored results
get_requests.py     serves GET requests from read handlers and static files
upgrades.py         migrates a document from one code version to another
lost_work.py        cancels the pending work that the code of a rollback cannot take over
changed_rules.py    finds the access rules that deployed code has changed
withheld_fields.py  withholds from links the fields that their sources hide
expanded_input.py   limits what defaults add to an input, before the leader logs it
body_types.py       finds the types as which HTTP handlers read their bodies
repairs.py          applies an operator's patch to the state
copied_state.py     decides which hidden fields a restore or fork copies
readmission.py      finds the principals to whom an earlier state gives access back
foreign_state.py    validates an imported state
"""
