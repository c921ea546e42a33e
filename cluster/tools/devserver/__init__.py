"""`moot dev`: a development server on which an author tries out a document type in a browser.

development_node.py  an in-memory node that runs the author's code
saved_code.py        turns each save of the author's files into a deployment
inherited.py         finds the members that a class inherits, which the UI collapses
live_backend.py      the gateway backend through which the browser client uses the node
viewer.py            one principal's subscription, for the JSON API
workers.py           runs the project's worker functions
node_workers.py      runs those in TypeScript
server.py            serves the UI, the documents and the JSON API
static/              the UI's HTML, CSS and JavaScript

The node is the same as in `simulate()`, but driven by the wall clock: it runs the real node core in memory, so all data is lost
on exit. The server listens only on 127.0.0.1, because any caller may act as any principal.
"""
