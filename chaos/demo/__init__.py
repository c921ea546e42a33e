"""The implementation of `moot demo`: clients type a recorded text while leaders are killed, and no acknowledged write may be
lost.

One author:
run.py                   runs the demo
audit.py                 checks the document's text, history and checkpoint on every node
recording.py             reads and writes recordings (editing traces)
make_recording.py        generates the bundled recording, recording.json.gz

Two concurrent authors:
concurrent_run.py        runs the demo with two clients that edit one text
concurrent_recording.py  reads and generates recordings of two authors
"""
