"""Document types that the simulator deploys. Each file is a bundle of its own, and its hash is part of a run's trace.

ledger.py, ledger_second.py, ledger_third.py   numbers that were sent, in order; three versions, for upgrades
clock.py     alarms and questions               hands.py   cards that only some may see
lobby.py     who is connected                   notes.py   events and presence
mirror.py    what others of its kind export       purse.py   coins that go from one to another
score.py     numbers that aggregates count          till.py    its space pays for what it does
errand.py    functions that wait                album.py   large files
work.py      takes as long as its messages say    club.py   admits only its members
kiosk.py     many questions, for functions that answer
remains.wat, remains.js   what calls of WebAssembly and of programs leave behind
leaky.py     a handler that reads what differs between nodes
crate.py     large messages
parcel.py    exported and imported
fuse.py      alarms that fail
belfry.py    cron alarms in a time zone
party.py     expires or deletes itself
team.py      invitations and verified claims
leads.py     roles that end with their tokens
quiz.py      guests and their adoption
helpdesk.py  a scoped index
tickets.py   the policy of another document
scoreboard.py  scoped measures
payee.py     a signed webhook
journal.py   the commands that it ran, for runs with disasters
rooms.py     hidden fields, rows and gates, for runs with two worlds
novelty.py   deployed late in a run
"""
