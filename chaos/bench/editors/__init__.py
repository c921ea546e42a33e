"""`moot bench editors`: types into many Yjs documents on Moot and on the stock y-websocket server.

rounds.py   the benchmark: measures each system in turn, and summarizes the rounds
systems.py  starts the systems
note.py     the document type
backend.py  the process beside the nodes, with the compactor and the y-websocket endpoint
load.mjs    the editors, on the schedule of ../rooms/schedule.mjs
"""
