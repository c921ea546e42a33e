"""The parts of the batcher, which turns operations into the commands of log entries.

builder.py       validates one operation and builds its command
series.py        builds the commands of messages that follow a validated one for the same handler
payloads.py      validates payloads, and bounds the work that large ones cause
recognizer.py    recognizes the usual valid payloads quickly
validations.py   pauses the validation of large payloads
creations.py     the creations that are in flight
upgrade_jobs.py  finds the documents that need newer code
duplicates.py    finds the operations that have already run
rejections.py    decides the final reply to an operation that was not logged
open_entry.py    the entry that is being filled
dependencies.py  what the batchers of a node share
"""
