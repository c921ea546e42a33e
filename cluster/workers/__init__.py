"""Functions that answer what documents ask. Authors import from here: `from moot.workers import Ask, Backoff, Final, worker`.

functions.py   `worker` makes a function a worker; `Backoff` has the pauses between its attempts, `Final` ends them
requests.py    which requests a function takes, and which of several functions takes one
attempts.py    one attempt: chooses and calls the function, and schedules the next attempt if it fails
calls.py       calls a function with a timeout, in a thread unless it is `async`
delivery.py    delivers the result to the document, or hands it to `undo`
undo_asks.py   hands an answer to `undo` that a document has accepted and then dropped
ledger.py      what a process remembers about the asks that it is working on
task_backend.py        the interface to the source of asks
in_memory.py   answers documents of a node in this process
loading.py     finds the functions of a project

Where questions come from is another matter: a cluster (`cluster.client.working`), `moot dev`, or a test (`cluster.simulate`).
"""

from cluster.workers.functions import Ask, Backoff, Final, Function, worker

__all__ = ["Ask", "Backoff", "Final", "Function", "worker"]
