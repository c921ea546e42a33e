"""Simulated documents for tests: `Auction.simulate()` runs a cluster of one node without sockets, disks or a real clock.

    auction = Auction.simulate(by="seller@acme", title="A vase")
    alice = auction.visitor("alice@acme")
    alice.bid(cents=500)                     # returns the answer, raises the class's own refusals
    screen = alice.watch()                   # the view, updated by patches as in a client
    auction.advance(timedelta(minutes=10))   # alarms ring, nothing sleeps
    assert screen.view["closed"]

document.py    what a test uses: the simulation, its visitors, time, deployments, restarts
connection.py  a visitor's session and its screens
http.py        HTTP requests of a visitor
working.py     functions that answer what a document asks
document_time.py  the event loop on which they sleep
worlds.py      `assert_hidden`: runs a scenario with different secrets, and compares what a viewer receives
recording.py   records what one viewer receives
kit.py         all of this for tests in other languages
importing.py   makes tests import the classes that run
partition.py   keeps documents apart that know of each other
node.py        one node: the real pump with simulated time, storage and randomness
driver.py      runs a pump's turns in the order of a real node; the simulator in chaos/ uses it too

No part of the product is imitated: as in a real node, commands go through the session protocol, Raft's log, apply and
the fanout.
"""

from cluster.documents.runtime import Settings
from cluster.simulate.connection import Screen
from cluster.simulate.document import Asked, Simulation, Visitor, simulate
from cluster.simulate.importing import load
from cluster.simulate.worlds import Inconclusive, Leak, assert_hidden

__all__ = ["Asked", "Inconclusive", "Leak", "Screen", "Settings", "Simulation", "Visitor", "assert_hidden", "load", "simulate"]
