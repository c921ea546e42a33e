"""The features that a write handler can use in addition to the document's state.

context.py         Command (`ctx`): the sender, time, random numbers, ids, and the entry points to the modules below
alarms.py          alarms (`ctx.after`, `at`, `every`) and asks (`ctx.ask`): pending handler calls
cron_calls.py      the stored form of an alarm with a cron schedule (`ctx.cron`)
flow_calls.py      the methods that start flows and wait in them (`ctx.start`, `ctx.sleep`, `ctx.all`)
flows/             (optional) the runtime of flows (durable workflows)
obligations.py     a document's outstanding obligations: held answers, undo asks and messages
open_asks.py       an index of the open asks by principal, and their total size
connections.py     the document's open connections (`@on.connect`, `@on.disconnect`)
identities.py      the verified claims of users (`@on.identify`)
links.py           the latest values received from the exports of other documents (`link`)
messages.py        builds the messages that a document sends to other documents
outbox.py          messages to other documents that await delivery (`ctx.send`)
increments.py      tally increments from many clients, coalesced into one message
events.py          ephemeral events for viewers (`ctx.emit`)
event_encoding.py  encodes events without their hidden fields
refusals.py        serializes the arguments of refusals for the caller
author_errors.py   reports refusals and failures of author code
"""
