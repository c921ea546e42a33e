"""Worker functions, which answer the asks of documents: `from moot.workers import Ask, Backoff, Final, worker`.

functions.py     the `worker` decorator, the retry policy `Backoff`, and `Final`, which stops retries
requests.py      matches requests to functions by type
attempts.py      one attempt: selects and calls the function, and schedules a retry if it fails
calls.py         calls a function with a timeout, in a thread unless it is `async`
function_loop.py runs functions on another event loop than the one that holds their leases
delivery.py      delivers the result to the document, or passes it to `undo`
undo_asks.py     calls `undo` for an answer that a document accepted and then dropped
ledger.py        a worker process's in-memory record of the asks in progress
task_backend.py  the interface to the source of asks
in_memory.py     backends for a node in the same process
js/              the same for Node.js: the npm entry point `moot-client/worker`
loading.py       discovers a project's worker functions

The asks come from a cluster (`cluster.client.worker_runner`), `moot dev`, or a test (`cluster.simulate`).
"""

from cluster.workers.functions import Ask, Backoff, Final, Function, worker

__all__ = ["Ask", "Backoff", "Final", "Function", "worker"]
