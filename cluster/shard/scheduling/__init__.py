"""The scheduler for author code, which keeps one document from delaying the others.

The meter bounds one run of author code. This package bounds the number of runs that another document can wait for. Not
every run can pause, and its cost is unknown until it ends, so three rules apply to every run, whatever triggered it:

1. **Slow start.** A handler may have one command in flight at first, and twice as many each time that they were all cheap.
2. **One slow lane per node.** Runs that are expected to be expensive take turns, and leave time for other work between them.
3. **Fair queuing.** Runs that must wait are ordered by the recent CPU usage of their space, then of their document or sender.

Author code runs in two places, and each has one entry point. A command runs only after `Clearances` has let it into an entry.
Read-only code, such as gates, views and exports, runs only between `ReadScheduler.start` and `stop`.

scheduler.py        the node-wide state, and the measurement of runs
handler_costs.py    what each handler is expected to cost, and its slow start
slow_lane.py        turns for expensive runs
upgrade_pace.py     turns for the upgrades of idle documents
busy.py             the state of a document whose command or read is paused
backoff.py          delays documents that keep exhausting their budget
fair_queue.py       the queue for runs that must wait
clearances.py       decides which commands may be proposed now
read_scheduler.py   decides which read-only code may run now, and queues the rest
stateless_gates.py  runs the gates of aggregates and listings, and records their failures
"""
