"""Every node has all deployed code in the end, however slow its peers are."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from cluster.ids import NodeId
from cluster.pump.deploy.bundles import COLLECT_AGAIN_MS, BundleFetch
from cluster.shard.messages.turn import Turn
from cluster.storage.bundles import BundleStore, bundle_hash
from cluster.storage.memory import MemoryEngine

CODE = {bundle_hash(body): body for body in (b"one", b"two", b"three")}


def test_bundles_that_take_longer_than_a_peer_is_waited_for_are_taken_all_the_same() -> None:
    engine = MemoryEngine()
    directory: Any = SimpleNamespace(codes=frozenset(CODE), missing=set(), named=set(), decisions=SimpleNamespace(version=1))
    fetch = BundleFetch(BundleStore(engine), directory)
    on_their_way: list[bytes] = []
    for beat in range(1, 20):
        turn = Turn()
        if len(on_their_way) > 1:  # an answer comes when the next bundle is asked for already
            fetch.receive(NodeId("n2"), on_their_way[0], CODE[on_their_way.pop(0)], turn.batch)
        fetch.collect([NodeId("n2")], beat * COLLECT_AGAIN_MS, turn)
        on_their_way += [request.code_hash for requests in turn.bulk.values() for request in requests]
        engine.write(turn.batch)
    assert {code_hash: fetch.get(code_hash) for code_hash in CODE} == CODE
