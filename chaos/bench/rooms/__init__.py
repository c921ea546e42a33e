"""`moot bench rooms`: runs many small rooms over WebSockets on Moot and on workerd.

rounds.py     the benchmark: starts each system in turn, warms it up, and raises the rate until it is overloaded
search.py     chooses the next rate
systems.py    names the systems and starts them
generator.py  controls the load generator, and measures the servers' CPU time
summary.py    computes medians, ranges, sustained rates, peaks and ratios, and formats them
room.py       the room as a Moot document; workerd.js (with workerd.capnp) is the same room as a Durable Object

The load generator runs in Node.js and needs no packages:
load.mjs       the main program
schedule.mjs   runs commands and schedules messages, also for `moot bench editors`
players.mjs    the workload, and the check of every value
clients.mjs    the protocols of the two systems
websocket.mjs  a minimal WebSocket client
"""
