"""What the log holds: commands, batched into entries. The leader encodes each entry once.

A command carries everything that its handler may observe, together with the entry's time and seed. Apply reads nothing else, so
every replica gets the same result.
"""

from __future__ import annotations

import enum
from hashlib import blake2b
from typing import NamedTuple

import msgspec
from msgspec import Struct

from cluster.documents.runtime import Limits
from cluster.errors import StorageDamaged
from cluster.ids import LogIndex
from cluster.raft.messages import Configuration
from cluster.session.operations import Cause
from cluster.shard.model.decoders import of_msgpack
from cluster.shardmap.map import Split

SEMANTICS = 4
"""Version of the rules that apply follows: see `RULES`."""

SEMANTICS_MIN = 1
"""The version of release 0.1. Leaders write it until no such node can come back: see `ClusterMetadata.semantics`."""


class Rules(NamedTuple):
    """What differs between the versions of the log.

    keeps_keys: documents keep forgotten idempotency keys (`cluster.session.forgotten_keys`). limits_answers: the bytes of
    remembered answers are limited. many_sessions: documents remember more sessions. shelves, erases: leaders may log that.
    stays_deleted: a creation on first use is refused behind a deletion. ends_chain: an erasure or a thaw leaves nothing of its
    own entry's earlier epochs in the new chain. marks_spelling: an answer is kept without a digest if its command was checked
    against other code than the document has. erases_frozen: an erasure runs also on a replica that has frozen the document.
    isolates: leaders may log the isolation or the abort of a command. heals: leaders may log a heal.
    """

    keeps_keys: bool = True
    limits_answers: bool = True
    many_sessions: bool = True
    shelves: bool = True
    erases: bool = True
    stays_deleted: bool = True
    ends_chain: bool = True
    marks_spelling: bool = True
    erases_frozen: bool = True
    isolates: bool = True
    heals: bool = True


_RULES_3 = Rules(isolates=False, heals=False)
_RULES_2 = _RULES_3._replace(
    many_sessions=False, stays_deleted=False, ends_chain=False, marks_spelling=False, erases_frozen=False
)
_RULES_1 = _RULES_2._replace(keeps_keys=False, limits_answers=False, shelves=False, erases=False)
RULES = {1: _RULES_1, 2: _RULES_2, 3: _RULES_3, 4: Rules()}
"""By version. A rule that holds in all that are left can go, with the branches that ask for it."""

COMMANDS_MAX = 512
"""Commands in one entry. More are put into several entries, so that apply answers clients in pieces. Otherwise all of them
would get their answers at once and send their next commands at once. Entries are cheap: they share appends, writes and syncs.
"""

ENTRY_BYTES_MAX = 4 * 1024 * 1024
"""Payload bytes in one entry. A larger command has an entry of its own."""

SEED_BYTES = 32
SEED_OWN_BYTES = 4
"""The last bytes of a seed. The seeds of one entry's commands differ only there."""

CHAIN_MARK_BYTES = 8


class CommandKind(enum.IntEnum):
    """Stable numbers: they are in the log."""

    CREATE = 1
    SEND = 2
    DELETE = 3
    ALARM = 4
    ANSWER = 5
    UPGRADE = 6
    CONNECT = 7
    DISCONNECT = 8
    REPAIR = 9
    THAW = 10
    FORK = 11
    LINK = 12
    DELIVER = 13
    SENT = 14
    FORGET = 15
    SHELVE = 16
    UNSHELVE = 17
    ERASE = 18
    HEAL = 19

    @property
    def public_name(self) -> str:
        """Its name in admin.proto."""
        return f"COMMAND_KIND_{'MESSAGE' if self is CommandKind.SEND else self.name}"


SUBSCRIBER = "documents@moot"
"""In whose name documents follow what others export, and the sender of the updates. No client can use it."""

DOCUMENTS = "@moot"
"""The end of every principal that a document or a leader acts as. Gateways accept no client of this authority."""

_DOCUMENT = "document:"


def principal_of(document: str) -> str:
    """In whose name a document, `space/key`, sends something. No client can use it."""
    return f"{_DOCUMENT}{document}{DOCUMENTS}"


def sender_in(principal: str) -> str:
    """The document that such a principal stands for."""
    return principal.removeprefix(_DOCUMENT).removesuffix(DOCUMENTS)


def is_document(principal: str) -> bool:
    """Whether a document acts in this name."""
    return principal.startswith(_DOCUMENT) and principal.endswith(DOCUMENTS)


FILES = "files@moot"
"""In whose name a gateway reads the parts of a file, after the document has shown it to the caller. No client can use it."""

ADDERS = "adders@moot"
"""The sender of what a node has merged of its clients (`cluster.core.clients.tallies`). No client can use it."""

TIME_PRINCIPAL = "system:time@moot"
"""The sender of commands that a leader makes when their time has come: alarms, and the end of asks. No client can use it."""


class LogCommand(Struct, array_like=True, frozen=True, gc=False):
    """One input to one document.

    channel: the handler. With ALARM_CHANNEL and ANSWER_CHANNEL the payload names the alarm or ask. With CONNECT_CHANNEL and
        DISCONNECT_CHANNEL it names a connection of the principal. With LINK_CHANNEL it is an update, with DELIVER_CHANNEL what
        another document has sent, with SENT_CHANNEL what came of an item, with REPAIR_CHANNEL, ERASE_CHANNEL and
        the like an operator's order.
    code_hash: CREATE: the code that the document gets. SEND: the code that the payload was checked against. If the document
        runs other code when the command is applied, the payload is checked again.
    session, sequence, acked_through: see `cluster.session.table`. With an empty session nothing is remembered.
    """

    kind: int
    space: str
    key: str
    channel: str
    payload: bytes
    principal: str
    session: bytes
    sequence: int
    acked_through: int
    code_hash: bytes


class Entry(Struct, array_like=True, frozen=True):
    """One log entry. Within a shard `now_ms` never decreases. `seed` is 32 bytes from the leader's operating system. limits: of
    those spaces whose owners have set some. They are here so that all replicas run a command under the same ones.
    traces: of commands that belong to some, by their places (`cluster.shard.model.traces`). Apply does not look at them.
    causes: the entries of other shards on which the commands depend (`cluster.shard.model.causes`). None unless a command comes
    from another document. They do not affect the state of any document.
    """

    semantics: int
    now_ms: int
    seed: bytes
    commands: list[LogCommand]
    limits: dict[str, Limits] | None = None
    traces: list[tuple[int, bytes]] | None = None
    causes: list[Cause] | None = None


class Abort(Struct, array_like=True, frozen=True):
    """Why a node has interrupted a command: see `cluster.documents.runaways.Runaway`."""

    limit: str
    where: str
    source: str = ""


class Isolation(Struct, array_like=True, frozen=True):
    """The decision that a command is answered with `Poisoned` instead of running, and that its document is frozen.

    index, offset: the command. space, key: its document. before: the document's position before the command's entry.
    epoch: the document's new epoch, if a replica may have applied the command; 0 if none has.
    abort: if set, the leader has decided this by itself, and the command is answered with `BudgetExceeded` instead.
    """

    index: LogIndex
    offset: int
    space: str
    key: str
    reason: str
    before: tuple[int, int]
    epoch: int
    abort: Abort | None = None


class IsolatingEntry(Entry, array_like=True, frozen=True):
    """An entry with isolations (`cluster.shard.isolations`). A leader logs it without commands, behind the isolated command.
    In the archive, the entry of that command carries the isolation too.
    """

    isolations: tuple[Isolation, ...] = ()


class _EntryTime(Struct, array_like=True, frozen=True):
    """The beginning of an Entry; the rest is skipped, not read."""

    semantics: int
    now_ms: int


class SplitEntry(Struct, array_like=True, frozen=True):
    """An entry that splits the shard. It has no commands. end: where the shard's interval ends before the split. configuration:
    the voters at this entry, who are also the first members of the new shard.
    """

    semantics: int
    split: Split
    end: int
    configuration: Configuration


class HistoryRow(Struct, array_like=True, frozen=True):
    """The commands of one document from one entry, as history keeps them: enough to run them again without the log.

    offsets: place of each command in its entry; its seed is derived from it. codes, answers: how each ended. writes: CRC-32 of
        the tracked writes of each. before, after: the first CHAIN_MARK_BYTES of the document's chain before and after the row.
        `command_marks` uses them to find the first command after which two replicas differ.
    limits: see `Entry`.
    """

    log_index: int
    now_ms: int
    seed: bytes
    offsets: list[int]
    commands: list[LogCommand]
    codes: list[int]
    answers: list[bytes]
    writes: list[int]
    before: bytes
    after: bytes
    limits: Limits | None = None


class FirstRow(HistoryRow, array_like=True, frozen=True):
    """The first row of a history (`cluster.shard.persistence.old_history`).

    record: if earlier rows were deleted, the document behind these commands, to run the later ones from. Empty if there are no
        later ones, because that record is stored anyway. None if nothing was deleted.
    later: the document behind a later row, which will be the first one some day; empty until that is chosen.
    """

    record: bytes | None = None
    later: bytes = b""


class _RowPlace(Struct, array_like=True, frozen=True):
    """The beginning of a HistoryRow; the rest is skipped, not read."""

    log_index: int
    now_ms: int


SPLIT_MARK = 0
"""The first byte of an encoded SplitEntry. An entry with commands begins with the first byte of an array."""

ISOLATING_MARK = 0x90 | len(IsolatingEntry.__struct_fields__)
"""The first byte of an encoded IsolatingEntry: an array with so many members."""

_FIRST_ROW_MARK = 0x90 | len(FirstRow.__struct_fields__)
"""The first byte of an encoded FirstRow: an array with so many members."""

_encoder = msgspec.msgpack.Encoder()
_decode_entry = of_msgpack(Entry, StorageDamaged, "a committed entry does not decode")
_decode_isolating = of_msgpack(IsolatingEntry, StorageDamaged, "a committed entry does not decode")
_decode_time = of_msgpack(_EntryTime, StorageDamaged, "a committed entry does not decode")
_decode_split = of_msgpack(SplitEntry, StorageDamaged, "a committed division does not decode")
_decode_place = of_msgpack(_RowPlace, StorageDamaged, "a history row does not decode")
decode_row = of_msgpack(HistoryRow, StorageDamaged, "a history row does not decode")
decode_first_row = of_msgpack(FirstRow, StorageDamaged, "a history row does not decode")
"""For the first history row of a document, with what it may have more than others."""


def encode_entry(entry: Entry) -> bytes:
    """Encode an entry. The result is never empty: Raft's own entries are."""
    return _encoder.encode(entry)


def decode_entry(payload: bytes) -> Entry:
    """Decode a committed payload. Raises StorageDamaged if it is not what a leader encoded."""
    entry = _decode_isolating(payload) if payload and payload[0] == ISOLATING_MARK else _decode_entry(payload)
    _check_semantics(entry.semantics)
    return entry


def isolations_in(payload: bytes) -> tuple[Isolation, ...]:
    """The isolations in an entry that is not empty. Raises StorageDamaged."""
    return _decode_isolating(payload).isolations if payload[0] == ISOLATING_MARK else ()


def with_isolations(payload: bytes, *added: Isolation) -> bytes:
    """An entry of commands that also carries these isolations. Raises StorageDamaged."""
    entry = _decode_isolating(payload)
    return encode_entry(msgspec.structs.replace(entry, isolations=tuple(dict.fromkeys((*entry.isolations, *added)))))


def entry_time_ms(payload: bytes) -> int:
    """The time of a committed entry, without decoding its commands. Raises StorageDamaged."""
    return _decode_time(payload).now_ms


def encode_split(split: SplitEntry) -> bytes:
    """Encode an entry that splits its shard."""
    return bytes((SPLIT_MARK,)) + _encoder.encode(split)


def decode_split(payload: bytes) -> SplitEntry:
    """Decode an entry that splits its shard. Raises StorageDamaged."""
    split = _decode_split(payload[1:])
    _check_semantics(split.semantics)
    return split


def _check_semantics(semantics: int) -> None:
    if semantics not in RULES:
        raise StorageDamaged(f"an entry has semantics {semantics}; this release runs {SEMANTICS_MIN} to {SEMANTICS}")


def encode_row(row: HistoryRow) -> bytes:
    """Encode a history row."""
    return _encoder.encode(row)


def row_index(body: bytes) -> LogIndex:
    """The entry that a history row comes from, without decoding the whole row. Raises StorageDamaged."""
    return LogIndex(_decode_place(body).log_index)


def row_time_ms(body: bytes) -> int:
    """When the commands of a history row ran, without decoding them. Raises StorageDamaged."""
    return _decode_place(body).now_ms


def is_cut(body: bytes) -> bool:
    """Whether a history row is the first one because older ones were deleted. The usual row is told by its number of fields."""
    return body[0] == _FIRST_ROW_MARK and decode_first_row(body).record is not None


def plain_row(body: bytes) -> bytes:
    """A history row without what only the first one has. Raises StorageDamaged."""
    return encode_row(decode_row(body)) if body[0] == _FIRST_ROW_MARK else body


def command_marks(row: HistoryRow) -> list[bytes]:
    """One mark per command, to compare the rows that two replicas have of the same entry. The first different marks are those
    of the first command before which the documents differed, or whose input, outcome or writes differ. The last mark is the
    start of the chain, so it differs whenever the chains differ.
    """
    mark = _encoder.encode((row.before, row.log_index, row.now_ms, row.seed))
    marks = []
    for outcome in zip(row.offsets, row.commands, row.codes, row.answers, row.writes, strict=True):
        mark = blake2b(mark + _encoder.encode(outcome), digest_size=CHAIN_MARK_BYTES).digest()
        marks.append(mark)
    marks[-1] = row.after
    return marks


def command_seed(entry_seed: bytes, offset: int) -> bytes:
    """The seed of one command: the entry's seed, with the command's offset XORed into its last four bytes. It is enough that
    seeds differ, because they are only used as keys of BLAKE2b.
    """
    common, last = entry_seed[:-SEED_OWN_BYTES], int.from_bytes(entry_seed[-SEED_OWN_BYTES:], "big")
    return common + (last ^ offset).to_bytes(SEED_OWN_BYTES, "big")


def command_seeds(entry: Entry) -> list[bytes]:
    """The seeds of all commands of an entry, in order."""
    common, last = entry.seed[:-SEED_OWN_BYTES], int.from_bytes(entry.seed[-SEED_OWN_BYTES:], "big")
    return [common + (last ^ offset).to_bytes(SEED_OWN_BYTES, "big") for offset in range(len(entry.commands))]
