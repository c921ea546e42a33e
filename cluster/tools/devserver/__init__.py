"""`moot dev`: a development server on which an author tries out a document type in a browser.

development_node.py  an in-memory node that runs the author's code
deployer.py          deploys each save of the author's files, or says why it does not
save_check.py        checks whether the documents can follow a save
saved_code.py        gives each save its own bundle and version
history.py           a document's commands and earlier views
inherited.py         finds the members that a class inherits, which the UI collapses
live_backend.py      the gateway backend through which the browser client uses the node
viewer.py            one principal's subscription, for the JSON API
workers.py           runs the project's worker functions
node_workers.py      runs those in TypeScript
api.py               the JSON API
server.py            serves the UI, the documents and the API
static/              the UI's HTML, CSS and JavaScript

The node is the same as in `simulate()`, but driven by the wall clock: it runs the real node core in memory, so all data is lost
on exit. The server listens only on 127.0.0.1, because any caller may act as any principal.
"""
