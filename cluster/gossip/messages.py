"""Gossip messages and the packet format.

    packet = crc32 (u32, little-endian) msgpack([version, version_min, version_max, cluster, sender, generation, messages])

Datagrams and streams carry the same packets, with different size limits. Each field's limits are part of its type, so one C
call decodes and validates a packet. The first three fields are the same in every version. They give the packet's version and
the range that the sender can read, so a node can report why it cannot read a packet.

A member broadcasts three messages about itself. `Alive` carries its identity, addresses and tags. `Hints` (the shards that it
leads) and `Load` change often, and do not affect the incarnation.

Invariant: `decode` never raises. Any packet that it returns has a supported version, belongs to this cluster, and is within all
limits.
"""

from __future__ import annotations

import enum
import hashlib
import struct
import zlib
from collections.abc import Sequence
from typing import Annotated, Final

import msgspec
from msgspec import Meta, Struct

from cluster.foundation.decoding import UNDECODABLE
from cluster.gossip.config import MEMBERS_MAX
from cluster.ids import NodeId

VERSION: Final = 2
"""The packet version that this release writes."""
VERSION_MIN: Final = 2
VERSION_MAX: Final = 2
"""The versions that this release reads. Increase VERSION for any change that the previous release cannot read, and VERSION_MIN
once no node runs that release.
"""
INCARNATION_MAX: Final = 1 << 62
GENERATION_MAX: Final = 1 << 62
HINTS_BYTES_MAX: Final = 256
ACCUSERS_MAX: Final = 4
BUCKETS: Final = 64
"""The number of buckets into which anti-entropy divides a member table."""
BUCKET_HASH_BYTES: Final = 8
RECORDS_MAX: Final = 2048
"""The maximum number of records per frame. A record is under 2 KB, so a full frame fits in STREAM_BYTES_MAX."""
STREAM_BYTES_MAX: Final = 4 * 1024 * 1024
MESSAGES_MAX: Final = 255
MEBIBYTES_MAX: Final = (1 << 32) - 1

Node = Annotated[NodeId, Meta(pattern=r"^[a-z0-9][a-z0-9._-]{0,62}\Z")]
Generation = Annotated[int, Meta(ge=0, le=GENERATION_MAX)]
Incarnation = Annotated[int, Meta(ge=0, le=INCARNATION_MAX)]
Sequence64 = Annotated[int, Meta(ge=0, le=1 << 62)]
Port = Annotated[int, Meta(ge=0, le=65535)]
HostName = Annotated[str, Meta(pattern=r"^[A-Za-z0-9._:%-]{1,253}\Z")]
Label = Annotated[str, Meta(pattern=r"^[ -~]{0,63}\Z")]
Permille = Annotated[int, Meta(ge=0, le=1000)]
Count = Annotated[int, Meta(ge=0, le=1 << 53)]
Mebibytes = Annotated[int, Meta(ge=0, le=MEBIBYTES_MAX)]
AgeMs = Annotated[int, Meta(ge=0, le=1 << 53)]


class State(enum.IntEnum):
    """The SWIM state of a member. Between two updates about the same generation and incarnation, the higher value wins."""

    ALIVE = 0
    SUSPECT = 1
    DEAD = 2
    LEFT = 3


class Address(Struct, frozen=True, array_like=True):
    """The host and ports of a node. Port 0 means that the node does not offer that service."""

    host: HostName
    gossip_port: Port
    peer_port: Port = 0
    client_port: Port = 0


class Tags(Struct, frozen=True, array_like=True):
    """The labels of a node, which are empty if unset.

    host, zone: its failure domains. Placement spreads replicas across both hosts and zones, and gossip counts a suspect's
    accusers per zone.
    version: the release that it runs.
    """

    host: Label = ""
    zone: Label = ""
    version: Label = ""


class Path(enum.IntFlag):
    """The network paths over which an accuser failed to reach a suspect."""

    DIRECT = 1
    INDIRECT = 2
    STREAM = 4
    DATA = 8
    """The data path: the connections that carry Raft traffic."""

    @property
    def names(self) -> list[str]:
        return [str(path.name).lower() for path in Path if path in self]


class Accuser(Struct, frozen=True, array_like=True):
    """A node whose own probe of a suspect failed, and the paths that it tried. A node that relays a suspicion is no accuser."""

    node: Node
    paths: Annotated[int, Meta(ge=0, le=15)] = 0


Accusers = Annotated[tuple[Accuser, ...], Meta(max_length=ACCUSERS_MAX)]


class Alive(Struct, frozen=True, array_like=True, tag=5):
    """A member's announcement that it is alive, with its address and tags.

    Only the member itself increments its incarnation. A higher generation is a newer process.
    """

    node: Node
    generation: Generation
    incarnation: Incarnation
    address: Address
    tags: Tags

    @property
    def identity(self) -> tuple[int, int]:
        return self.generation, self.incarnation


class Suspect(Struct, frozen=True, array_like=True, tag=6):
    """An update stating that a member is suspected of having failed.

    accusers: the nodes whose own probes of the member failed. Only additional, distinct accusers confirm a suspicion.
    """

    node: Node
    generation: Generation
    incarnation: Incarnation
    accusers: Accusers


class Dead(Struct, frozen=True, array_like=True, tag=7):
    """An update that declares a member dead because it did not refute a suspicion in time (SWIM's Confirm)."""

    node: Node
    generation: Generation
    incarnation: Incarnation
    accusers: Accusers


class Left(Struct, frozen=True, array_like=True, tag=8):
    """An update stating that a member has left the cluster gracefully."""

    node: Node
    generation: Generation
    incarnation: Incarnation


class Hints(Struct, frozen=True, array_like=True, tag=12):
    """A member's hints about shard leadership, in an encoding that is opaque to gossip. The highest sequence number wins."""

    node: Node
    generation: Generation
    sequence: Sequence64
    data: Annotated[bytes, Meta(max_length=HINTS_BYTES_MAX)]


class Load(Struct, frozen=True, array_like=True, tag=13):
    """A member's report of its load and of its cluster metadata versions. The highest sequence number wins.

    None means that a value is unknown.

    map_version, members_epoch: the versions of its shard map and its member list.
    leaders, replicas: the number of shards that it leads, and the number of replicas that it hosts.
    cpu_permille, disk_permille: its CPU and disk utilization.
    disk_free_mib: the free space on its data disk. The member rejects commands while this is below `disk_free_mib_min`.
    memory_mib, memory_free_mib: the memory that it uses, and the memory available to it.
    clients: the number of sessions that its gateway serves, or None while the member should receive no new clients.
    files_short: whether it rejects new connections because it is low on file descriptors.
    """

    node: Node
    generation: Generation
    sequence: Sequence64
    map_version: Count = 0
    members_epoch: Count = 0
    leaders: Count = 0
    replicas: Count = 0
    cpu_permille: Permille = 0
    disk_permille: Permille = 0
    disk_free_mib: Mebibytes | None = None
    disk_free_mib_min: Mebibytes | None = None
    memory_mib: Mebibytes | None = None
    memory_free_mib: Mebibytes | None = None
    clients: Count | None = None
    files_short: bool = False


class Ping(Struct, frozen=True, array_like=True, tag=1):
    """A liveness probe. Only the process with this node ID and generation acknowledges it."""

    sequence: Sequence64
    node: Node
    generation: Generation


class Ack(Struct, frozen=True, array_like=True, tag=2):
    """The acknowledgement of a Ping, sent by the probed process or relayed by a member that pinged on the prober's behalf."""

    sequence: Sequence64
    node: Node
    generation: Generation


class PingRequest(Struct, frozen=True, array_like=True, tag=3):
    """A request that the receiver (the helper) ping a member on the sender's behalf (SWIM's ping-req).

    patience_ms: how long the helper waits for an ack before it sends a Nack. The sender chooses this time, because a nack is
        useless after the end of the sender's protocol period.
    """

    sequence: Sequence64
    node: Node
    generation: Generation
    address: Address
    patience_ms: Annotated[int, Meta(ge=1, le=1 << 20)]


class Nack(Struct, frozen=True, array_like=True, tag=4):
    """A member's report that the ping that it sent on a prober's behalf was not acknowledged (Lifeguard).

    Receiving the report shows the prober that its own network works.
    """

    sequence: Sequence64


class DigestEntry(Struct, frozen=True, array_like=True):
    """The summary of one member in an anti-entropy digest. `hints` is the sequence number of its latest hints."""

    node: Node
    generation: Generation
    incarnation: Incarnation
    state: State
    hints: Sequence64 = 0


class SyncRecord(Struct, frozen=True, array_like=True):
    """The full record of one member, as transferred by anti-entropy. `age_ms` is the time since its state last changed."""

    alive: Alive
    state: State
    accusers: Accusers
    age_ms: AgeMs
    hints: Hints | None = None
    load: Load | None = None


Entries = Annotated[list[DigestEntry], Meta(max_length=MEMBERS_MAX + 1)]
Records = Annotated[list[SyncRecord], Meta(max_length=RECORDS_MAX)]
Names = Annotated[list[Node], Meta(max_length=RECORDS_MAX)]


class SyncRequest(Struct, frozen=True, array_like=True, tag=9):
    """The first message of an anti-entropy exchange, with the sender's own record and bucket hashes.

    The member table is divided into buckets, and the two nodes compare the hash of each bucket.

    known: the number of members in the sender's table.
    """

    sender: Alive
    hashes: Annotated[bytes, Meta(min_length=BUCKETS * BUCKET_HASH_BYTES, max_length=BUCKETS * BUCKET_HASH_BYTES)]
    known: Count


class SyncReply(Struct, frozen=True, array_like=True, tag=10):
    """The response to a SyncRequest, which summarizes each member in the buckets whose hashes differ between the two nodes.

    buckets: a bitmask of those buckets.
    records: the full member table, which is sent instead of the summaries if the requester knows no members.
    more: whether some records did not fit, in which case the requester syncs again.
    """

    buckets: Annotated[int, Meta(ge=0)]
    entries: Entries
    records: Records
    more: bool


class SyncDelta(Struct, frozen=True, array_like=True, tag=11):
    """The last request of an anti-entropy exchange.

    It carries the records that are newer on the sender, and names the members whose records the sender wants.
    """

    records: Records
    wanted: Names


class SyncRecords(Struct, frozen=True, array_like=True, tag=14):
    """The response to a SyncDelta, with the requested records."""

    records: Records


StateUpdate = Alive | Suspect | Dead | Left
MetadataUpdate = Hints | Load
Sync = SyncRequest | SyncReply | SyncDelta | SyncRecords
Message = Ping | Ack | PingRequest | Nack | Alive | Suspect | Dead | Left | Hints | Load | Sync


class Packet(Struct, frozen=True, array_like=True):
    """A decoded gossip packet: a header that identifies the sending process, and its messages."""

    version: int
    version_min: int
    version_max: int
    cluster: bytes
    sender: Node
    generation: Generation
    messages: Annotated[list[Message], Meta(max_length=MESSAGES_MAX)]


class _Envelope(Struct, frozen=True, array_like=True):
    """An outgoing gossip packet whose messages are already encoded."""

    version: int
    version_min: int
    version_max: int
    cluster: bytes
    sender: str
    generation: int
    messages: list[msgspec.Raw]


class RejectReason(enum.StrEnum):
    """The reason why a gossip packet or message was rejected. The values are used as metric labels."""

    MALFORMED = "malformed"
    CHECKSUM_MISMATCH = "checksum_mismatch"
    TOO_LARGE = "too_large"
    VERSION_MISMATCH = "version_mismatch"
    WRONG_CLUSTER = "wrong_cluster"
    FROM_SELF = "from_self"
    STALE_SENDER = "stale_sender"
    REMOVED = "removed"
    MISDIRECTED = "misdirected"
    UNEXPECTED_ACK = "unexpected_ack"
    IMPLAUSIBLE_INCARNATION = "implausible_incarnation"
    TOO_MANY_MEMBERS = "too_many_members"
    TOO_MANY_RELAYS = "too_many_relays"


class ForeignVersion(Struct, frozen=True):
    """The protocol versions supported by a sender whose packet this release cannot read. They are reported to operators."""

    version_min: int
    version_max: int


_CHECKSUM = struct.Struct("<I")
_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(Packet)
_version_decoder = msgspec.msgpack.Decoder(list[msgspec.Raw])


def cluster_tag(cluster_id: str) -> bytes:
    """Return the eight bytes that identify the cluster in every packet."""
    return hashlib.blake2b(cluster_id.encode(), digest_size=8).digest()


def encode_message(message: Message) -> bytes:
    return _encoder.encode(message)


def encode_packet(cluster: bytes, sender: NodeId, generation: int, messages: Sequence[bytes]) -> bytes:
    """Build a packet from messages encoded by `encode_message`."""
    envelope = _Envelope(
        VERSION, VERSION_MIN, VERSION_MAX, cluster, sender, generation, [msgspec.Raw(message) for message in messages]
    )
    body = _encoder.encode(envelope)
    return _CHECKSUM.pack(zlib.crc32(body)) + body


def packet_overhead(sender: NodeId) -> int:
    """Return the maximum size of a packet, excluding its messages."""
    return _CHECKSUM.size + 1 + 3 + 10 + 2 + len(sender) + 9 + 3


def decode(data: bytes, cluster: bytes, bytes_max: int) -> Packet | RejectReason | ForeignVersion:
    """Decode a packet.

    Returns a Refusal if it is invalid or from another cluster, and a ForeignVersion if it is unsupported.
    """
    if len(data) > bytes_max:
        return RejectReason.TOO_LARGE
    if len(data) <= _CHECKSUM.size:
        return RejectReason.MALFORMED

    body = memoryview(data)[_CHECKSUM.size :]
    if zlib.crc32(body) != _CHECKSUM.unpack_from(data)[0]:
        return RejectReason.CHECKSUM_MISMATCH

    try:
        packet = _decoder.decode(body)
    except UNDECODABLE:
        return _why_undecodable(body)

    if not VERSION_MIN <= packet.version <= VERSION_MAX:
        return ForeignVersion(packet.version_min, packet.version_max)
    if packet.cluster != cluster:
        return RejectReason.WRONG_CLUSTER
    return packet


def _why_undecodable(body: memoryview) -> RejectReason | ForeignVersion:
    """Distinguish a malformed packet from one of another version, using the leading fields that all versions share."""
    try:
        fields = _version_decoder.decode(body)
        version, low, high = (msgspec.msgpack.decode(field, type=int) for field in fields[:3])
    except (*UNDECODABLE, ValueError):
        return RejectReason.MALFORMED
    if VERSION_MIN <= version <= VERSION_MAX or not 0 < low <= version <= high:
        return RejectReason.MALFORMED
    return ForeignVersion(low, high)
