"""Noninterference tests on `simulate()`: two worlds that differ only in hidden values must send a viewer the same bytes.

A *world* is one run of a generated document class. An *episode* is a script of commands (an *action*) combined with an event
that affects the viewer's watch (a *circumstance*).

classes.py     the dimensions of generated classes: places, rules, spellings and exits
source.py      generates the Python source of such a class
typescript.py  a single TypeScript class that combines all supported places and rules
actions.py     the command scripts of episodes
model.py       the oracle that decides which values of a script are hidden, independently of Moot's policies
circumstances.py  the events that affect the viewer during a script
variants.py    modified versions of a class, which circumstances deploy
watcher.py     a low-level watch with explicit control over credit and resumption
typed.py       records the responses of the typed gRPC services
typed_gateway.py  runs those services on a simulated node
typed_probes.py   the calls for each kind of typed method
world.py       one run of one episode
cases.py       test cases, and pairwise covering sets of them
matrix.py      runs cases with their controls, and tracks coverage
revocation/    tests of access that a document takes from a link
roles/         tests of access that a document takes from another document's policy
narrowing/     tests that failures and deployments only narrow access

README.md in this package explains how to run the tests and how to extend a dimension.
"""
