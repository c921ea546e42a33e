"""`moot bench features`: the time of every feature through every interface.

A feature is a script of steps, each with its expected result, and an interface has a method for each verb that it offers. To
add a cell, add the method.

trials.py      the features, as scripts
inputs.py      seeded tickets of both sizes
stage.py       builds and deploys the document types, and fills spaces
interfaces.py  the base class of interfaces, and both Python clients
protocols.py   the interfaces that use stock libraries: typed gRPC, HTTP, and the peer etcd
programs.py    the interfaces that run in other processes: the CLI, and the JavaScript client in client.mjs
runs.py        measures the cells, and compares them
ticket.py      the document type, which ticket.ts repeats in TypeScript
"""
