"""The seam between a shard and the code of its documents. A shard uses these types and no others of `cluster.documents`.

A `Loader` turns the bytes of a bundle into a `Program`: the document class of the bundle, named by its `code_hash`. A
program makes an `Instance` for each document in memory. Running a command on an instance is atomic: it ends in OK with all
its writes, or it leaves the state as it was. A `Projection` follows what one class of viewers sees.

Invariant: the outcome, the bytes of the state and the steps are a function of (code, state before, invocation). They are
the same in every process and on every supported Python. Anything that is no result of the author's code (MemoryError,
interpreter recursion, an error in our code) is raised as ApplyHalted and never becomes an outcome.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Hashable, Iterable, Mapping
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Protocol, Self

import msgspec
from msgspec import Struct

from cluster.errors import AskClosed, ConnectionUnchanged, HandlerRefused, NotArmed
from cluster.ids import DocumentId, Principal
from cluster.payloads import Payload, Redacted
from cluster.rewording import reworded

if TYPE_CHECKING:
    from cluster.documents.state import StateType
    from cluster.documents.views.indexes import Reach

READ_BYTES_MAX = 1024 * 1024
"""Of a field that a program in JavaScript reads at once. As objects it has to fit into the memory of the interpreter."""
ASKS_MAX_BEFORE_3 = 256
"""Open asks of a document whose code has format 1 or 2."""
UNDO_PREFIX = "undo:"
"""Begins the id of an undo ask, followed by the id of the ask whose answer the document has dropped. An undo ask goes to the
same principal, has no handler, and has the request `{"request": ..., "value": ...}`. Any answer closes it.
"""
CONSTRUCT_CHANNEL = ""
DELETE_CHANNEL = "-delete"
"""Asks @on.delete whether the document may be deleted. A class without it answers DENIED. The name is not a legal handler
name, so no author's channel can have it.
"""
MISSING_CHANNEL = "-missing"
"""Creates the document without parameters, because a principal came to a key that never existed and the class allows it. If
the gate of the new document refuses that principal, the outcome is DENIED and nothing is created.
"""
UPGRADE_CHANNEL = "-upgrade"
"""Gives the document the code that the command names. The payload names the code that it had."""
ALARM_CHANNEL = "-alarm"
ANSWER_CHANNEL = "-answer"
"""An answer to an ask: its `value`, or as `refused` the reason why there is none. With neither, the time of the ask is up."""
CONNECT_CHANNEL = "-connect"
"""A connection of the command's sender begins to watch. If the gate refuses the sender, the outcome is DENIED and the
connection is not added.
"""
NOT_ALLOWED = "the document admits you, but the `allow` policy of this handler says no"
"""Told to a principal whom the gate admits, and the policy of one handler does not."""
DISCONNECT_CHANNEL = "-disconnect"
LINK_CHANNEL = "-link"
"""Something that the document links to has changed. The payload is an `Update` (see handlers/links.py)."""
DELIVER_CHANNEL = "-deliver"
"""Brings an item that another document sent, or says that it was taken back. The payload is a `Delivery` (see
handlers/outbox.py)."""
SENT_CHANNEL = "-sent"
"""Says what came of an item that the document sent. The payload is a `Conclusion` (see handlers/outbox.py)."""
REPAIR_CHANNEL = "-repair"
"""An operator's change of the state. The payload says what, why, and at which position (see execution/repairs.py)."""
THAW_CHANNEL = "-thaw"
"""An operator's choice of one replica's record as the document. The payload holds the record."""
HEAL_CHANNEL = "-heal"
"""Begins a new epoch after a replica of the document was outvoted. The payload names the epoch and the majority's chain."""
FORK_CHANNEL = "-fork"
"""Creates the document from another document's past. The payload holds the state."""
ERASE_CHANNEL = "-erase"
"""An operator's order to erase the document or its past. The payload says why."""
ADDED_CHANNEL = "-added"
"""A message with what several clients add to a tally (see handlers/additions.py). The node of their gateway sends it."""
HTTP_CHANNEL = "-http"
"""The payload is an HTTP request (see http/requests.py), whose method and path choose the handler. Reads use it too."""
PAGE_CHANNEL = "-page"
"""Likewise, for files that the code shows to everybody. Only reads use it, and no document is asked."""


class Code(enum.IntEnum):
    """How a command ended. The numbers are stable: they are in the chain and in stored answers."""

    OK = 0
    REFUSED = 1
    FAILED = 2
    BUDGET = 3
    DENIED = 4
    POISONED = 5
    REJECTED = 6  # by the shard at apply (unknown document, exists, gap, ...), never by a program


@dataclass(slots=True, frozen=True)
class Settings:
    """Settings of a space that apply may read. Only logged commands change them, never the configuration of a node."""

    steps_max: int = 1_000_000
    call_depth_max: int = 64
    state_bytes_max: int = 8 * 1024 * 1024
    answer_bytes_max: int = 256 * 1024
    payload_bytes_max: int = 1024 * 1024
    payload_depth_max: int = 32
    splices_retained_max: int = 1024
    session_window: int = 1024
    sessions_max: int = 16_384
    keys_max: int = 1024
    """Idempotency keys among them. Where entries of the log have semantics 1 or 2, all sessions together have this limit."""
    change_ring_bytes: int = 256 * 1024
    alarms_max: int = 1024
    asks_max: int = 0
    """0: in code of formats 1 and 2 `ASKS_MAX_BEFORE_3`; since then as many as `asks_bytes_max` lets."""
    asks_bytes_max: int = 4 * 1024 * 1024
    connections_max: int = 1024
    outbox_bytes_max: int = 1024 * 1024
    senders_max: int = 1024
    checkpoint: bool = True


class Limits(Struct, array_like=True, frozen=True, gc=False):
    """The limits that a space has for each command, where they are not as usual. 0: as usual. See `Settings`.

    Upgrades and repairs have the usual limits, so that a smaller one never keeps a document from them.
    """

    steps_max: int = 0
    state_bytes_max: int = 0
    asks_bytes_max: int = 0

    def over(self, usual: Settings) -> Settings:
        """The settings under which a command runs."""
        return replace(
            usual,
            steps_max=self.steps_max or usual.steps_max,
            state_bytes_max=self.state_bytes_max or usual.state_bytes_max,
            asks_bytes_max=self.asks_bytes_max or usual.asks_bytes_max,
        )


class Invocation(Struct, gc=False):
    """One command, as its handler may observe it.

    channel: the name of the handler. CONSTRUCT_CHANNEL creates the document.
    payload: the canonical JSON object that `Program.check` returned.
    now_ms: the time of the position, in Unix milliseconds.
    seed: 32 bytes, derived for this command from the seed of its log entry.
    index: the number that this command gets in the document.
    epoch: the one that the document is in with this command.
    limits: those of the space; None if all are as usual.
    """

    channel: str
    payload: bytes
    sender: Principal
    now_ms: int
    seed: bytes
    index: int
    epoch: int = 0
    limits: Limits | None = None


class Audience(Protocol):
    """Who may get an event: those whom the gate and the event's policy admit right after its command."""

    def ask(self, who: Principal) -> tuple[bool, int]:
        """Whether both admit a viewer in the present state, and the steps that this took."""
        ...

    def is_current(self) -> bool:
        """Whether both still say what they would have said right after the command, about everybody who was asked about."""
        ...


class Emission(Struct, frozen=True):
    """An event for those who watch now. It is not stored.

    body: canonical JSON.
    admits: tells whether a viewer gets the event; None when all do. It runs a policy of the instance that emitted the
    event, on the state at that time.
    audience: None if there is neither a gate nor a policy.
    """

    name: str
    body: Redacted
    admits: Callable[[Principal], bool] | None
    audience: Audience | None = None


def refusal_of(body: dict[str, Any]) -> HandlerRefused:
    """The error that a caller gets for the answer of a refusal. names: of the parameters that the arguments are for; missing if
    the class has none, and in answers of format 1.
    """
    told: dict[str, Any] = {name: msgspec.json.encode(body[name]).decode() for name in ("arguments", "names") if name in body}
    name, message = body.get("name", ""), body.get("message", "")
    return HandlerRefused(reworded(name, message) if name == "BadRequest" else message, name=name, **told)


class Outcome(Struct, gc=False):
    """How a command ended, and everything that it produced.

    answer: canonical JSON: the result (OK), or {"name", "message", "arguments"} and perhaps "names" (REFUSED, see
    `refusal_of`), {"error_id"} (FAILED), {"limit"} (BUDGET), {} or {"by": "allow"} (DENIED: by the gate, or by the policy of
    the message; with "error_id" if that failed). With "kept" if a flow has kept what came, and goes on with it later.
    writes: the canonical bytes of the tracked writes, empty unless OK. They go into the document's chain.
    changes: what changed, for the document's ring of recent changes. Opaque to the shard. None when no viewer could see a
    change.
    change_bytes: the approximate size of `changes`, for bounding the ring.
    steps: the budget that was used.
    error: the traceback of the author's code (FAILED, BUDGET, and DENIED by what failed), for operators. It is never sent to
    clients and is no part of the chain.
    error_id: the name of that error.
    emitted: events of a command that ended in OK; None when there are none. They are no part of the chain and are not
    stored.
    """

    code: Code
    answer: bytes
    writes: bytes = b""
    changes: Any = None
    change_bytes: int = 0
    steps: int = 0
    error: str = ""
    emitted: list[Emission] | None = None
    error_id: str = ""


@dataclass(slots=True, frozen=True)
class ReadFailure:
    """A view, policy or gate that failed during a read, for operators.

    what: for example "view best".
    error_id: the id that viewers are shown.
    error: the traceback of the author's code.
    """

    what: str
    error_id: str
    error: str


@dataclass(slots=True, frozen=True)
class Due:
    """A command that is to run at a certain time. due_ms: Unix milliseconds."""

    channel: str
    payload: bytes
    due_ms: int


@dataclass(slots=True, frozen=True)
class OpenAsk:
    """An ask that waits for an answer. request: canonical JSON. due_ms: when the time for an answer is up."""

    id: str
    handler: str
    request: bytes
    due_ms: int

    @property
    def is_undo(self) -> bool:
        """Whether it is an undo ask, which only worker functions see."""
        return self.id.startswith(UNDO_PREFIX)


ItemId = tuple[int, int, int]
"""Epoch and index of the command that sent an item, and the item's number in that command. Later items have greater ids."""


ABSENT, LOST = -1, -2
"""Instead of a `Code`, what came of an item that did not run: there was no such document; or it is from before a cut of the
sender's history, and nobody knows any more whether it has run."""


class Item(Struct, frozen=True, array_like=True, gc=False):
    """Something that a document sends to another one.

    to: the target, `space/key`. channel, payload: the message; without a channel it was taken back. until_ms: when it is taken
    back by itself, 0 for never. creates: whether the target is created if it never existed. hops: see Exports. cut: whether it
    is known to be from before a cut of the sender's history. defaults: of the sender's records, see handlers/outbox.py.
    """

    id: ItemId
    to: str
    channel: str
    payload: bytes
    until_ms: int = 0
    creates: bool = False
    hops: int = 0
    cut: bool = False
    defaults: bytes = b""


class Outbox(Protocol):
    """The items that one document sends to others, in order."""

    def __len__(self) -> int:
        """How many items are on their way."""
        ...

    def first(self, *, alone: bool = True) -> dict[str, Item]:
        """The first item for each target. Not to be asked within a command. alone: whether no other items come before these.
        When they are gone, `news` would not know of it.
        """
        ...

    def news(self) -> dict[str, Item | None] | None:
        """The same for the targets for which something has changed since one of the two was last asked; None for a target to
        which nothing is on its way any more. None if that is not known: ask for all.
        """
        ...

    def all(self) -> tuple[Item, ...]:
        """All items."""
        ...

    def has(self, item: ItemId) -> bool:
        """Whether an item is on its way. Cheap: asked for each one."""
        ...


class Links(Protocol):
    """The exports of others that one document follows."""

    @property
    def wanted(self) -> Mapping[str, None]:
        """The sources that it links to now, each as `space.export/key`; without a space, in the document's own. The same object
        as long as it has not changed. Cheap: read after every command.
        """
        ...

    @property
    def wakes(self) -> bool:
        """Whether handlers are told of updates. Then the document gets them also while it is not in memory. Constant."""
        ...

    def received(self, source: str) -> object | None:
        """What the document keeps of a source; None if nothing has arrived, or if that was cleared away."""
        ...

    def lacks(self, payload: bytes) -> bool:
        """Whether an update would change what the document has."""
        ...


class Merged(Protocol):
    """An answer that is made of the parts of all shards."""

    def absorb(self, part: bytes) -> None:
        """Add the part of other documents."""
        ...

    def result(self) -> dict[str, Any]:
        """The answer in JSON form."""
        ...


class Followed(Merged, Protocol):
    """An answer that is made anew whenever one of its parts is another one."""

    def read(self, part: bytes) -> Any:
        """A part as `add` takes it, any number of times."""
        ...

    def add(self, part: Any) -> None:
        """Add the part of other documents."""
        ...

    def changes(self, before: Self) -> list[dict[str, Any]]:
        """The JSON Patch that makes this answer of another one to the same question."""
        ...


class Total(Followed, Protocol):
    """An aggregate over some documents.

    Its result has `documents`: how many are counted; `left_out`: how many others there are that should be, because they have
    other code, or their export failed; and `value`: the measures by name. Documents that export None are in neither number.
    """

    @property
    def spent(self) -> bool:
        """Whether so many documents have left that the others must be counted again."""
        ...

    @property
    def left_out(self) -> int:
        """The same number as in the result. These documents have no rows in indexes either."""
        ...

    def replace(self, key: str, before: bytes | None, after: bytes | None) -> list[tuple[str, tuple[Any, ...]]]:
        """Count a document as it is now, instead of as it was. before, after: what `Exports.shown` gave; None if there was no
        document. Returns what has changed: rows that have come or gone, each with its index, and ("", ()) for the measures.
        """
        ...

    def partial(self) -> bytes:
        """The partial aggregate that `absorb` takes."""
        ...

    def page(self, index: str, asked: bytes, who: str) -> bytes:
        """A page of an index that the aggregate has, for `MergedPage.absorb`. asked: as `Aggregated.page` took it. who:
        the person, if the page is personal. Raises InvalidRequest or TooLarge.
        """
        ...

    def reach(self, index: str, asked: bytes, who: str) -> Reach:
        """Which rows of `replace` may change that page. Raises the same."""
        ...


class MergedPage(Followed, Protocol):
    """A page of an index. Its result has the `rows`, and as `next` what the question for the next page has as `after`.

    personal: whether it has only documents of the one who asks.
    """

    personal: bool


class Aggregated(Protocol):
    """An aggregate of the documents of a program."""

    def admits(self, who: Principal) -> bool:
        """Whether its gate admits a principal. A gate that fails refuses."""
        ...

    def steps_read(self) -> int:
        """The steps that the gate has used since the last call."""
        ...

    def given(self, shown: bytes | None) -> bytes | None:
        """A document's export as people may see it, as JSON. None if it takes no part. shown: as in `Total.change`."""
        ...

    def tells_more(self, other: Self, shown: bytes) -> bool:
        """Whether it would tell people more about a document than `other`, its namesake in the code that made `shown`."""
        ...

    def total(self) -> Total:
        """A new total without documents."""
        ...

    def page(self, index: str, asked: bytes) -> MergedPage:
        """A new page without documents. asked: which one, as JSON (see views/indexes.py). Raises InvalidRequest or TooLarge."""
        ...


class Pending(Protocol):
    """The pending alarms and asks of one document.

    serial: a number that no other one has in this process. It changes when the state is replaced.
    """

    serial: int

    @property
    def due_ms(self) -> int | None:
        """The earliest time of an alarm or ask, in Unix milliseconds; None when nothing is pending. Cheap: read after every
        command.
        """
        ...

    @property
    def asked(self) -> tuple[str, ...]:
        """The principals with open asks, sorted. It looks at all of them: read when the document is written."""
        ...

    def newly_asked(self) -> Iterable[str]:
        """The principals that may have got asks since the last call. Only the leader calls it, between commands."""
        ...

    def next_ask(self, who: str, after: int) -> tuple[int, OpenAsk | None]:
        """The first open ask to `who` after the one with this number, or after 0, and its number. If there is none, the highest
        number of an ask until now. Numbers hold as long as `serial`. Between commands.
        """
        ...

    def find_ask(self, id: str) -> OpenAsk | None:
        """An ask, if it is open."""
        ...

    def due(self, now_ms: int, limit: int) -> list[Due]:
        """The commands that are due at `now_ms`, earliest first, at most `limit`."""
        ...

    def open_asks(self, who: Principal) -> list[OpenAsk]:
        """The open asks to `who`, oldest first."""
        ...

    @property
    def takes_refusals(self) -> bool:
        """Whether those who are asked can end an ask without an answer. Constant."""
        ...

    def flow_waits(self, error_id: str) -> bool:
        """Whether a flow waits until a part of it runs that has failed with this error. Between commands."""
        ...

    def answer_type(self, ask: str) -> StateType | None:
        """The type of the answers that an ask takes. None when it is not open, or its handler is gone."""
        ...


class Exports(Protocol):
    """The values that one document gives to others."""

    def exported(self, name: str, who: Principal, *, related: bool = True) -> bytes | None:
        """The value of an export for a document `who`, as canonical JSON. None if it may not have it, if there is no such
        export, or if the author's code fails. related: whether its space belongs to the same people; an export without `to=`
        is for these.
        """
        ...

    def shown(self) -> bytes:
        """The values for the aggregates of its code: a function of its state. Empty if its code has none."""
        ...

    def hops(self, index: int) -> int:
        """How many updates of links have caused each other up to the command at this index, which is the last one; 0 if none
        has caused it. The items that documents send pass the number on.
        """
        ...


class Presence(Protocol):
    """The Presence field of one document. The leader of the shard has the values."""

    @property
    def presence_name(self) -> str:
        """The name of the field."""
        ...

    def presented(self, payload: bytes) -> bytes:
        """The canonical form of a connection's value. Raises InvalidPayload or TooLarge."""
        ...

    def sees_presence(self, who: Principal) -> bool:
        """Whether a viewer may see the values of connections."""
        ...


class Http(Protocol):
    """The HTTP handlers of one document that read."""

    def respond(self, who: Principal, request: bytes) -> bytes:
        """Answer a request; request and answer are JSON (see http/requests.py). The caller has asked the gate. Raises
        InvalidPayload, TooLarge, UnknownRoute, HandlerRefused, HandlerFailed or BudgetExceeded.
        """
        ...


class Blobs(Protocol):
    """The blobs of one document."""

    def blob(self, who: Principal, hash: str, arguments: bytes = b"") -> bytes:
        """A blob that `Instance.view` shows, as JSON {"hash", "size", "media_type", "data": base64}. Without `data` it is a
        file whose bytes are beside the document. Raises UnknownBlob, both for a blob that is hidden from `who` and for one that
        does not exist.
        """
        ...

    @property
    def takes_files(self) -> bool:
        """Whether messages may name uploaded files."""
        ...

    @property
    def files(self) -> Mapping[str, int]:
        """The files beside the document that its state names: their sizes by hash."""
        ...

    def new_files(self) -> Mapping[str, int]:
        """Those that were named since this was last asked, or the state was loaded. Some may be named no more."""
        ...


class Repairs(Protocol):
    """An operator's changes of one document's state."""

    def check_repair(self, invocation: Invocation) -> None:
        """Raise InvalidPatch or TooLarge unless the repair in the payload fits the state. Nothing is changed."""
        ...

    def repair(self, invocation: Invocation) -> Outcome:
        """Apply a repair that `check_repair` let pass. No author code runs. Raises ApplyHalted only."""
        ...


class Instance(Protocol):
    """One document in memory.

    A feature that not all documents have is a part: an object, or None for a document without it. Parts are cheap to read, and
    all but the outbox are constant. A class that inherits from this protocol has the parts that it defines and no others, and
    waits for no commands.
    """

    @property
    def pending(self) -> Pending | None:
        """Its alarms and asks. None if its class has no handlers for them."""
        return None

    @property
    def connections(self) -> Mapping[str, Principal] | None:
        """The connections that are present, with their principals, in the order in which they came. None if its class does not
        take CONNECT_CHANNEL and DISCONNECT_CHANNEL.
        """
        return None

    @property
    def links(self) -> Links | None:
        """The exports of other documents that it follows. None if its class has no links."""
        return None

    @property
    def outbox(self) -> Outbox | None:
        """The items that it sends to others. None if it never has."""
        return None

    @property
    def exports(self) -> Exports | None:
        """The values that it gives to others."""
        return None

    @property
    def presence(self) -> Presence | None:
        """Its Presence field."""
        return None

    @property
    def http(self) -> Http | None:
        """Its HTTP handlers."""
        return None

    @property
    def blobs(self) -> Blobs | None:
        """Its blobs."""
        return None

    @property
    def repairs(self) -> Repairs | None:
        """Takes repairs of its state. None if that has no declared fields."""
        return None

    @property
    def classes_vary(self) -> bool:
        """Whether the visibility class of a viewer may change while the instance lives."""
        ...

    @property
    def rights_revision(self) -> int:
        """Another number than before when `admits` or `visibility_class` may give something else for somebody. Cheap."""
        ...

    @property
    def reads_run_code(self) -> bool:
        """Whether a read may run the author's code, and so take long however small the document is. Constant."""
        return False

    @property
    def reads_aborted(self) -> int:
        """Rises whenever a read is aborted. The view then lacks something that another one at the same position may have."""
        return 0

    def run(self, invocation: Invocation) -> Outcome:
        """Run one message or the construction. The gate is asked first: DENIED. Atomic. Raises ApplyHalted only."""
        ...

    def expect(self, channel: str, payload: bytes, sender: Principal, now_ms: int) -> None:
        """Raise unless the document waits for this command. To be called before `fire`.

        ALARM_CHANNEL: NotArmed for an alarm that is not pending or not yet due. ANSWER_CHANNEL: AskClosed, NotArmed, or
        InvalidPayload. CONNECT_CHANNEL and DISCONNECT_CHANNEL: ConnectionUnchanged when the connection is already there, or
        already gone. LINK_CHANNEL: NotArmed when the document does not link to the source, or has something as new.
        SENT_CHANNEL: NotArmed for an item that is not on its way. DELIVER_CHANNEL: never.
        """
        if channel in (CONNECT_CHANNEL, DISCONNECT_CHANNEL):
            raise ConnectionUnchanged
        raise AskClosed if channel == ANSWER_CHANNEL else NotArmed

    def fire(self, invocation: Invocation) -> Outcome:
        """Run the handler of a command that `expect` let pass. Atomic. Raises ApplyHalted only. For DELIVER_CHANNEL the gate is
        asked as for a message, and the outcome is REJECTED if the code does not take the message.

        The alarm or ask is no longer pending afterwards, however the handler ends; `changes` says so. One exception: if the
        handler refuses an answer, its ask stays open. A new connection is added only if its handler ends in OK.
        """
        raise AssertionError("`expect` let nothing pass")

    def dump(self) -> bytes:
        """The state in canonical form: equal states give equal bytes. It includes the retained splices of texts."""
        ...

    def size_bytes(self) -> int:
        """The approximate size of `dump()`. Cheap: called after every command."""
        ...

    def admits(self, who: Principal, channel: str = "") -> bool:
        """Whether the gate admits a principal. A gate that fails refuses.

        channel: whether the policy of this message does so too.
        """
        ...

    def arguments(self, raw: bytes) -> bytes:
        """The canonical form of arguments for views and windows, `{view: {parameter: value}}` as JSON; b"" when there are
        none. Raises InvalidArguments.
        """
        ...

    def gate_may_differ(self, changes: list[Any]) -> bool:
        """Whether the gate may have said something else before one of these changes, about somebody who was asked about now."""
        ...

    def visibility_class(self, who: Principal) -> Hashable:
        """Viewers of one class with equal arguments see the same now, so they share one encoded patch. If `classes_vary`,
        the class of a viewer may change with the state.
        """
        ...

    def prepare(self, who: Principal) -> bool:
        """Do a part of what the next view of `who` takes, in a few milliseconds. Returns whether the rest takes as little. If
        it does not, other work may come between.
        """
        return True

    def view(self, who: Principal, arguments: bytes = b"") -> Payload:
        """The view for `who`, as a canonical JSON object: visible fields and views by name; under `-errors` the ids of
        members that failed. arguments: as `arguments` returned them.
        """
        ...

    def projection(self, who: Principal, arguments: bytes = b"") -> Projection:
        """Follow what the visibility class of `who` sees, from the present state on."""
        ...

    def read_failures(self) -> list[ReadFailure]:
        """The reads that failed since the last call. Bounded; the same failure is reported once."""
        ...

    def steps_read(self) -> int:
        """The steps that views, policies and gates have used for readers since the last call."""
        ...

    def patch_since(self, changes: list[Any], who: Principal) -> Redacted | None:
        """A JSON Patch for a viewer who last saw the state before `changes` (consecutive, up to now). None when the changes
        do not tell enough, because a policy or a view may have changed what is visible: the viewer then gets a whole view.
        """
        ...


class Projection(Protocol):
    """The view of one visibility class, followed change by change."""

    def advance(self, changes: list[Any], who: Principal | None = None, arguments: bytes | None = None) -> Payload:
        """A JSON Patch (an array, possibly b"[]") from the state at the previous call to the present one. Changes of a Text
        are {"op": "splice", "path", "at", "delete", "insert"} with offsets in code points: our one extension of RFC 6902.

        who: a viewer of the class; None for the same as before. It must have been of this class before the changes, and
        still be.
        arguments: new arguments, None to keep the present ones.
        """
        ...

    def fork(self) -> Projection:
        """A second projection at the same state, for viewers who leave the class or change their arguments."""
        ...

    def full(self) -> Payload:
        """The whole view now, as `Instance.view` would give it."""
        ...


class Answers(Protocol):
    """Withholds hidden state from the stored answers of one program."""

    def redact(self, channel: str, payload: bytes, code: int, answer: bytes) -> Redacted:
        """The answer to a command as its sender may see it."""
        ...


class Program(Protocol):
    """The document class of one bundle, compiled and checked."""

    @property
    def code_hash(self) -> bytes:
        """BLAKE2b-256 of the bundle's canonical bytes."""
        ...

    @property
    def settings(self) -> Settings: ...

    @property
    def answers(self) -> Answers:
        """What every stored answer passes on its way to a sender."""
        ...

    @property
    def aggregates(self) -> Mapping[str, Aggregated]:
        """The aggregates of its documents, by name."""
        ...

    @property
    def engine(self) -> str:
        """The name of the engine that runs the code; empty for Python. Nodes whose engines have other names may come to other
        results. Such code can take long to compile.
        """
        ...

    @property
    def creates_missing(self) -> bool:
        """Whether the class takes MISSING_CHANNEL: a document is created when a principal comes to a key that never
        existed.
        """
        ...

    def public_file(self, payload: bytes) -> bytes:
        """The answer to an HTTP request for a file that is for everybody. Raises UnknownRoute if there is none."""
        ...

    def lists_to(self, who: Principal) -> bool:
        """Whether the class lets a principal list the keys of all documents."""
        ...

    def schema(self) -> dict[str, Any]:
        """Channels with their parameters and refusals, visible fields and views, as JSON Schema."""
        ...

    def check(self, channel: str, payload: bytes) -> bytes:
        """Validate a payload against the schema of the channel and return its canonical JSON. Deterministic; changes
        nothing. Raises UnknownChannel, InvalidPayload or TooLarge.

        Replicas run it when they apply a message to a document whose code has changed, so what it takes never changes.
        """
        ...

    def check_sent(self, channel: str, payload: bytes, limits: Limits | None = None) -> bytes:
        """The same for what a client sent, before it is logged: values may be spelt as other programs write them.

        limits: those of the space, for a payload that may have many values. TooLarge if its budget cannot pay for them.
        """
        ...

    def new(self, document: DocumentId) -> Instance:
        """An instance before construction. Its first invocation must be on CONSTRUCT_CHANNEL."""
        ...

    def load(self, document: DocumentId, state: bytes) -> Instance:
        """The instance whose `dump()` gave `state`. Raises StorageDamaged when `state` is no such dump."""
        ...

    def upgrade(
        self, document: DocumentId, state: bytes, before: Program, invocation: Invocation
    ) -> tuple[Instance | None, Outcome]:
        """Turn a document of the program `before`, whose dump is `state`, into one of this program. The old document is not
        changed.

        The instance is None unless the outcome is OK; then `writes` is a digest of the whole new state. Raises
        StorageDamaged or ApplyHalted.
        """
        ...


class Loader(Protocol):
    """Compiles bundles, which are canonical bytes (see deploy/bundle.py). The same bytes give the same program."""

    def load(self, bundle: bytes) -> Program:
        """Compile a bundle. Raises InvalidBundle with every finding (code, file, line, reason, replacement)."""
        ...
