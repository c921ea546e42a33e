"""Runners for the chaos tests that authors write for their own documents (`cluster.chaos`).

loading.py      loads a test from a file
single_node.py  runs a test on `simulate()`: one node, with restarts and client disconnects
steps.py        schedules the steps of actors, and executes one step
workers.py      answers the document's asks, with @worker functions and the test's `@answers` methods
timer_queue.py  a timer queue that follows the document's clock
checks.py       runs the author's checks and turns failures into violations
handlers.py     describes alarm and answer commands for the log of a run
effects.py      determines which messages took effect
coverage.py     reports the messages and labels that no run covered
report.py       formats the report of a failed test
code.py         compiles the document types
payloads.py     encodes and decodes messages

`chaos.sim.authored_seeds` runs a test in simulated clusters, and `chaos.live.authored` runs it against real processes.
"""
