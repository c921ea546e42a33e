"""Runners for the chaos tests that authors write for their own documents (`cluster.chaos`).

loading.py      loads a test from a file
project.py      finds the classes of the project around a test
single_node.py  runs a test on `simulate()`: one node, with restarts, disconnects and delayed messages
subject.py      follows the documents under test, and runs the checks on them
copies.py       copies a state into the classes that a test imported
links.py        finds the links that have not caught up with their sources
steps.py        schedules the steps of actors, and executes one step
workers.py      answers the documents' asks, with @worker functions and the test's `@answers` methods
timer_queue.py  a timer queue that follows the document's clock
checks.py       runs the author's checks and turns failures into violations
handlers.py     describes the commands that no actor sends, for the log of a run
effects.py      determines which messages took effect
coverage.py     reports the messages, labels and checks that no run covered
progress.py     reports how far a run has come
shrinking.py    finds the parts of a run that a failure needs
report.py       formats the report of a failed test
code.py         compiles the document types
payloads.py     encodes and decodes messages

`chaos.sim.authored_seeds` runs a test in simulated clusters, and `chaos.live.authored` runs it against real processes.
"""
