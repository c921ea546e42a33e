"""Makes code deterministic, for the simulator and for the chaos tests of authors.

event_loop.py  an event loop that runs real coroutines on simulated time
guard.py       forbids real clocks, sockets, threads and global randomness during a run
"""
