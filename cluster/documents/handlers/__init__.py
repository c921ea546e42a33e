"""The features that a write handler can use in addition to the document's state.

context.py       Command (`ctx`): the sender, time, random numbers, ids, and the entry points to the modules below
alarms.py        alarms (`ctx.after`, `at`, `every`) and asks (`ctx.ask`): pending handler calls
cron_calls.py    the stored form of an alarm with a cron schedule (`ctx.cron`)
flow_calls.py    the methods that start flows and wait in them (`ctx.start`, `ctx.sleep`, `ctx.all`)
flows.py         the flow runtime, which stores a workflow as data at each await and resumes it
flow_status.py   the status of flows, for operators
kept_answers.py  finds flows that retain an answer for a failed segment, so that they are not cancelled
held_answers.py  answers that a flow has not consumed yet, and their undo asks if it never does
debts.py         what a document still owes: held answers, undo asks and messages
kept_values.py   serialization of flow variables
kept_types.py    serialization of the types of containers in flow variables
shared_values.py mutable objects that several flows share
open_asks.py     an index of the open asks by principal, and their total size
connections.py   the document's open connections (`@on.connect`, `@on.disconnect`)
links.py         the latest values received from the exports of other documents (`link`)
outbox.py        messages to other documents that await delivery (`ctx.send`)
additions.py     tally increments from many clients, coalesced into one message
events.py        ephemeral events for viewers (`ctx.emit`)
"""
