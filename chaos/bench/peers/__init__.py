"""`moot bench peers`: runs the same counter and order workloads on Moot and on comparable systems.

rounds.py    the benchmark: starts all systems, loads them in turn, and collects the measurements
systems.py   starts each system and defines how to call it
server.py    runs a third-party server as a subprocess
programs.py  locates the other systems' executables, and installs missing ones
callers.py   minimal clients for each protocol
load.py      the load generator: measures throughput, latency and CPU time, and verifies the responses
summary.py   computes medians, ranges and ratios, and formats them as a table or Markdown

The workloads for other runtimes are workerd.js (with workerd.capnp) and restate.mjs. Versions are pinned in package-lock.json
for npm and in conda.lock for micromamba.
"""
