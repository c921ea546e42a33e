"""Restores and forks simulated documents with the commands that `moot space restore` and `moot doc fork` send."""

import json
from base64 import b64decode, b64encode

from cluster.documents.runtime import RESTORE_CHANNEL
from cluster.documents.state.blob_store import files_of
from cluster.foundation.session.operations import Kind, Operation
from cluster.simulate.document import OPERATOR

STATES_MAX = 12
"""The later steps of a scenario only repeat the earlier ones."""


def saved(simulation):
    """Return a document's current state, for `restore` or `fork`."""
    live = simulation.node.document(simulation.document)
    return {
        "code": live.code_hash.hex(),
        "state": b64encode(live.instance.dump()).decode(),
        "position": [live.epoch, live.index],
    }


def restore(simulation, state):
    """Put a state back. The document keeps the alarms and asks that it has now."""
    order = {"patch": [], "reason": "test", "state": {"code": state["code"], "encoded": state["state"], "kept": []}}
    simulation.node._send(
        Operation(1, Kind.REPAIR, *simulation.document, OPERATOR, RESTORE_CHANNEL, json.dumps(order).encode())
    )
    simulation.settle()
    return simulation


def fork(simulation, cls, state, key):
    """Return a new document with a state, and no alarms or asks."""
    copy = simulation.beside(cls, by=None, key=key)
    simulation.node.operator(Kind.FORK, copy.document, OPERATOR, {"source": str(simulation.document), "seen_by": "", **state})
    return copy


def copies(simulation, cls, states):
    """Yield a fork of each state, and the document after a restore to it.

    States with large files are left out, because only the admin service can copy those.
    """
    for number, state in enumerate([each for each in states if not files_of(b64decode(each["state"]))]):
        yield fork(simulation, cls, state, f"fork{number}")
        yield restore(simulation, state)


def has_timers(simulation):
    return simulation.node.document(simulation.document).due_ms is not None


def record_states(simulation, *visitors):
    """Return a list that receives the document's state after each message or answer of these visitors."""
    states = []

    def recording(ask):
        def recorded(*arguments):
            result = ask(*arguments)
            if len(states) < STATES_MAX:
                states.append(saved(simulation))
            return result

        return recorded

    for visitor in visitors:
        visitor._ask = recording(visitor._ask)
    return states
