"""Tests that the outbox holds back each message exactly until the writes that it depends on are durable."""

import random
from unittest.mock import Mock

import pytest

from cluster.foundation.session.operations import Delta, Reply
from cluster.node.core.outbox import NOTHING, Outbox
from cluster.node.core.peers import frames
from cluster.node.core.peers.lanes import Lane
from cluster.node.core.peers.liveness import Heartbeat, HeartbeatReply
from cluster.shard.messages.halts import AbortReply, HaltQuery, HaltReply, Progress
from cluster.shard.messages.ready import ITSELF, NOBODY, AnswerItem, CloseItem, ReadyBuilder, ResetItem
from cluster.shard.storage.engine import Family
from tests.seeds import seeds

UNPACK = {Lane.RAFT: frames.unpack_raft, Lane.LIVENESS: frames.unpack_liveness}


def open_outbox():
    turn = ReadyBuilder()
    return Outbox(Mock(node="n1", turn=turn), Mock(), Mock(deliveries=lambda now_ms: [])), turn


def list_items(output):
    return [item for _, lane, frame in output.frames for item in UNPACK[lane](frame)]


@pytest.mark.parametrize("seed", seeds(range(4)))
def test_a_message_leaves_with_the_sync_that_it_waits_for(seed):
    chance, (outbox, turn) = random.Random(seed), open_outbox()
    written, syncs, held, writes = 0, [], {}, {}
    for step in range(1, 400):
        if chance.random() < 0.4:
            synced = chance.randint(written - 2, written)
            assert outbox.release_synced(synced) == [(1, 1, each) for each, write in writes.items() if write <= synced]
            syncs = [(write, at_ms) for write, at_ms in syncs if write > synced]
            writes = {each: write for each, write in writes.items() if write > synced}
            released = [each for each, write in held.items() if write <= synced]
        else:
            puts, persists, sends, forces = (chance.random() < 0.4 for _ in range(4))
            written += puts or persists
            turn.sync_needed = forces and (puts or sends)
            if puts:
                turn.batch.put(Family.META, b"key", b"")
            if persists:
                turn.persisted.append((1, 1, step))
                writes[step] = written
            if persists or turn.sync_needed or (puts and sends):
                syncs.append((written, step))
            if sends:
                turn.send_after_sync("n2", CloseItem(step))
                held[step] = syncs[-1][0] if syncs else 0
            released = [step] if sends and not syncs else []

        has_batch = bool(turn.batch.operations or turn.persisted)
        output = outbox.emit(step)
        assert (list_items(output), output.write) == (list(map(CloseItem, released)), written * has_batch)
        assert outbox.waits_since_ms(-1) == (syncs[0][1] if syncs else -1)
        held = {each: write for each, write in held.items() if each not in released}


def test_the_promises_and_writes_of_a_stopped_replica_are_dropped_wherever_they_wait():
    outbox, turn = open_outbox()
    kept, dropped = (
        [HaltQuery(shard, 1, 1, 1, 0, "a", "a"), AbortReply(HaltReply(shard, 1, 1, 0, Progress.PROMISED), 1, 0)]
        for shard in (1, 2)
    )
    for lane in ("raft_after_sync", "emitted", "raft_after_sync", "raft_now"):
        if lane == "emitted":
            outbox.emit(0)
        else:
            turn.persisted += [(1, 1, 1), (2, 1, 1)]
            getattr(turn, lane)["n2"] = [*kept, *dropped, CloseItem(2)]

    outbox.forget(2)
    sent = list_items(outbox.emit(0))
    assert outbox.release_synced(2) == [(1, 1, 1)] * 3
    assert sent + list_items(outbox.emit(0)) == [*kept, CloseItem(2)] * 3


def test_a_reset_precedes_the_next_responses_and_deltas_keep_their_order():
    outbox, turn = open_outbox()
    first, second = Delta(1, 0, 0, 0, 1), Delta(1, 0, 1, 0, 2)
    outbox.resets.add("n2")
    for reset in ([ResetItem()], []):
        turn.group_delta(("n2", -1), first)
        turn.delta(("n2", 1), second)
        for stream in (("n2", 2), ("n2", 1), NOBODY, ITSELF):
            turn.reply(stream, Reply(7))

        answers = [AnswerItem(-1, [first], []), AnswerItem(1, [second], [Reply(7)]), AnswerItem(2, [], [Reply(7)])]
        assert [frame for *_, frame in outbox.emit(0).frames] == list(frames.pack_raft(reset + answers))


def test_only_the_newest_delayed_acknowledgement_joins_the_next_round():
    outbox, _ = open_outbox()
    beat, old, new = Heartbeat(1, b"", 1, b"", None), *[HeartbeatReply(1, b"", number, False, ()) for number in (1, 2)]
    for peer in ("n2", "n3", "n4"):
        outbox.acknowledge(peer, old, 0, at_once=False)
    outbox.acknowledge("n2", new, 1, at_once=False)
    assert outbox.emit(0) is NOTHING

    outbox.acknowledge("n3", new, 1, at_once=True)
    outbox.resets.add("n4")
    outbox.forget_peer("n4")
    assert (list_items(outbox.emit(0)), outbox.resets) == ([new], set())
    for expected in ([beat, HeartbeatReply(1, b"", 2, False, (), held_us=2_000), beat, beat], [beat] * 3):
        outbox.beat([(peer, beat) for peer in ("n2", "n3", "n4")], 3)
        assert list_items(outbox.emit(0)) == expected
