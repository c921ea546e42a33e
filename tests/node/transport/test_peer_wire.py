"""Tests for the peer protocol's framing and opening handshake, at the byte level."""

from __future__ import annotations

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.ids import NodeId
from cluster.node.transport.introduction import IntroductionResponse, encode_introduced
from cluster.node.transport.peer import Refusal
from cluster.node.transport.peer_wire import (
    HEADER,
    HELLO_BYTES_MAX,
    MAGIC,
    PROTOCOL_VERSION_MAX,
    PROTOCOL_VERSION_MIN,
    FrameDecoder,
    Hello,
    Introduction,
    Refused,
    check_hello,
    decode_opening,
    encode_opening,
    frame_header,
)

frames_strategy = st.lists(st.binary(min_size=1, max_size=300), max_size=12)


def wire(frames: list[bytes]) -> bytes:
    return b"".join(frame_header(frame) + frame for frame in frames)


def hello(**changes: object) -> Hello:
    fields: dict[str, object] = {
        "version_min": 1,
        "version_max": PROTOCOL_VERSION_MIN,
        "cluster_id": "c",
        "node": "n2",
        "target": "n1",
        "boot_generation": 3,
        "lane": 0,
        "dial": 1,
    }
    return Hello(**(fields | changes))  # type: ignore[arg-type]


@given(frames=frames_strategy, cuts=st.lists(st.integers(min_value=1, max_value=700), max_size=30))
def test_frames_survive_any_splitting_of_the_stream(frames: list[bytes], cuts: list[int]) -> None:
    stream = wire(frames)
    decoder = FrameDecoder(1024)
    received: list[bytes] = []
    offset = 0
    for cut in [*cuts, len(stream) + 1]:
        received += decoder.feed(stream[offset : offset + cut])
        offset += cut
        if offset >= len(stream):
            break
    assert received == frames
    assert decoder.failure is None


@given(frames=st.lists(st.binary(min_size=1, max_size=60), min_size=1, max_size=5), data=st.data())
def test_a_flipped_bit_is_never_delivered(frames: list[bytes], data: st.DataObject) -> None:
    stream = bytearray(wire(frames))
    position = data.draw(st.integers(min_value=0, max_value=len(stream) - 1))
    stream[position] ^= 1 << data.draw(st.integers(min_value=0, max_value=7))
    decoder = FrameDecoder(1024)
    received = decoder.feed(bytes(stream))
    assert received == frames[: len(received)]
    assert len(received) < len(frames)


@given(garbage=st.binary(max_size=2000))
def test_garbage_never_raises(garbage: bytes) -> None:
    decoder = FrameDecoder(512)
    for frame in decoder.feed(garbage):
        decode_opening(frame)
    decode_opening(garbage)
    decode_opening(MAGIC + garbage)


def test_an_oversize_length_fails_before_its_bytes_arrive_and_keeps_earlier_frames() -> None:
    decoder = FrameDecoder(100)
    assert decoder.feed(wire([b"good"]) + HEADER.pack(101, 0)) == [b"good"]
    assert decoder.failure is Refusal.FRAME_TOO_LARGE
    assert decoder.feed(wire([b"later"])) == []


def test_zeros_are_not_a_stream_of_empty_frames() -> None:
    decoder = FrameDecoder(100)
    assert decoder.feed(bytes(64)) == []
    assert decoder.failure is Refusal.MALFORMED


def test_opening_messages_round_trip() -> None:
    for message in (hello(), Refused("wrong_cluster")):
        (frame,) = FrameDecoder(HELLO_BYTES_MAX).feed(encode_opening(message))
        assert decode_opening(frame) == message


def test_an_opening_message_that_is_not_utf_8_is_malformed() -> None:
    (frame,) = FrameDecoder(HELLO_BYTES_MAX).feed(encode_opening(hello(node="!")))
    assert decode_opening(frame.replace(b"\xa1!", b"\xa1\xff")) is Refusal.MALFORMED


@pytest.mark.parametrize(
    ("changes", "refusal"),
    [
        ({}, None),
        ({"version_min": 0, "version_max": PROTOCOL_VERSION_MAX + 5}, None),
        ({"version_min": PROTOCOL_VERSION_MAX + 1, "version_max": PROTOCOL_VERSION_MAX + 1}, Refusal.VERSION_MISMATCH),
        ({"version_max": PROTOCOL_VERSION_MIN - 1}, Refusal.VERSION_MISMATCH),
        ({"version_min": PROTOCOL_VERSION_MIN}, None),
        ({"version_min": 0, "version_max": 0}, Refusal.VERSION_MISMATCH),
        ({"cluster_id": "other"}, Refusal.WRONG_CLUSTER),
        ({"target": "n9"}, Refusal.WRONG_NODE),
        ({"node": "n1"}, Refusal.WRONG_NODE),
        ({"node": "Not A Name"}, Refusal.MALFORMED),
        ({"lane": 3}, Refusal.MALFORMED),
        ({"boot_generation": -1}, Refusal.MALFORMED),
    ],
)
def test_a_hello_is_validated_with_a_typed_reason(changes: dict[str, object], refusal: Refusal | None) -> None:
    assert check_hello(hello(**changes), cluster_id="c", own_node=NodeId("n1")) is refusal


class FirstIntroduction(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """`Introduction` as release 0.1 reads it."""

    version_min: int
    version_max: int
    release: str
    cluster_id: str
    node: str
    directory: str
    host: str
    peer_port: int
    gossip_port: int
    client_port: int
    host_label: str
    zone: str
    wall_ms: int


class FirstIntroduced(msgspec.Struct, frozen=True, array_like=True):
    """`IntroductionResponse` as release 0.1 reads it."""

    cluster_id: str
    metadata: bytes
    wall_ms: int
    release: str
    failure: object = None


def test_the_first_release_reads_introductions_and_their_answers() -> None:
    sent = ("0.2.0", "", "n9", "ab" * 16, "10.0.0.9", 7401, 7402, 7400, "h", "z", 5)
    data = encode_opening(Introduction(1, 2, *sent))[HEADER.size + len(MAGIC) :]
    assert msgspec.msgpack.decode(data, type=FirstIntroduction | Hello) == FirstIntroduction(1, 2, *sent)
    data = encode_introduced(IntroductionResponse("c1", b"decisions", 7, "0.2.0"))[HEADER.size + len(MAGIC) :]
    assert msgspec.msgpack.decode(data, type=FirstIntroduced) == FirstIntroduced("c1", b"decisions", 7, "0.2.0")


RECORDED = {
    "hello": (
        "18000000214e86434d4f4f545045455299010101a26331a26e32a26e31030104",
        Hello(1, 1, "c1", "n2", "n1", 3, 1, 4),
    ),
    "introduction": (
        "4f000000a7ece5064d4f4f54504545529e030101a5302e312e30a0a26e39d920616261626162616261626162616261626162616261626162"
        "6162616261626162a831302e302e302e39cd1ce9cd1ceacd1ce8a168a17a05",
        Introduction(1, 1, "0.1.0", "", "n9", "ab" * 16, "10.0.0.9", 7401, 7402, 7400, "h", "z", 5),
    ),
}


@pytest.mark.parametrize("name", RECORDED)
def test_what_the_first_release_sent_is_read(name: str) -> None:
    recorded, message = RECORDED[name]
    (frame,) = FrameDecoder(HELLO_BYTES_MAX).feed(bytes.fromhex(recorded))
    assert decode_opening(frame) == message


def test_the_answer_of_the_first_release_is_read() -> None:
    recorded = "1f000000880ab05c4d4f4f545045455295a26331c4096465636973696f6e7307a5302e312e30c0"
    (frame,) = FrameDecoder(HELLO_BYTES_MAX).feed(bytes.fromhex(recorded))
    assert msgspec.msgpack.decode(frame[len(MAGIC) :], type=IntroductionResponse) == IntroductionResponse(
        "c1", b"decisions", 7, "0.1.0"
    )
