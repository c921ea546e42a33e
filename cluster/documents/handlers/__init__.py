"""What a write handler can use beside the state.

context.py       Command (`ctx`): sender, time, random numbers, ids, and the calls that lead to the files below
alarms.py        alarms (`ctx.after`, `at`, `every`) and asks (`ctx.ask`): pending calls of handlers
flow_calls.py    what is called to start flows, to wait in them, and to cancel them (`ctx.start`, `ctx.sleep`, `ctx.all`)
flows.py         flows: functions that wait, as data between their parts
flow_status.py   shows them to operators
kept_answers.py  finds the flows that hold an answer whose part has failed, so that nothing cancels them
held_answers.py  answers that no code of a flow has received yet, and their undo asks if it never does
kept_values.py   the variables of flows as data
kept_types.py    the types of the containers among them, as data
shared_values.py mutable objects that several flows share
open_asks.py     the open asks of each principal, in order, and how much they hold
connections.py   the connections that a document was told about (`@on.connect`, `@on.disconnect`)
links.py         what other documents export, as it last arrived (`link`)
outbox.py        what was sent to other documents and is on its way (`ctx.send`)
additions.py     what clients add to a tally, merged into one message
events.py        events for those who watch (`ctx.emit`)
"""
