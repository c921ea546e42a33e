"""The second service of a space: listing, `identify`, asks, queries and files. It also adds the options of reads and watches.

This mapping is a wire format: see "Typed gRPC" in docs/internals/formats.md.
Invariant: a part that cannot be described leaves nothing in the file, and removes no other part.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from typing import Final

from cluster.errors import InvalidRequest
from cluster.router.grpc.typed.messages import IDEMPOTENCY_KEY, KEY, TEXT, Messages, Schema
from cluster.router.grpc.typed.methods import MethodKind, Rpc
from cluster.router.grpc.typed.shapes import BOOL, BYTES, INT, STRING, UINT, Composite, Field, Members, pascal

PRESENCE_MEMBER: Final = "-presence"
KEY_MEMBER: Final = "-key"
"""No member of an author has such a name."""

_PAGE: Final = (Field("page_size", 3, UINT, comment="At most 1000. Default: 100."), Field("page_token", 4, STRING))
_NEXT_PAGE_TOKEN: Final = Field("next_page_token", 3, STRING, comment="Empty on the last page.")
_COVERAGE: Final = (
    Field("complete", 4, BOOL, comment="False while documents still run older code."),
    Field("left_out", 5, INT, comment="How many documents have no usable export."),
)
_ASK: Final = Field("ask", 3, STRING, comment="The ask's ID.")
_LEASES: Final = (
    KEY._replace(comment="If set, only the asks of this document, as for a device."),
    Field("take", 3, UINT, comment="How many unanswered asks the caller may hold. Default: 1."),
    Field("lease_ms", 4, UINT, comment="When an unanswered ask is sent again. Default: 60000."),
)
DELIVERY: Final = (
    Field("ask", 2, STRING, comment="The ask's ID, which is the same in every delivery."),
    Field("handler", 3, STRING, comment="The handler that receives the answer. Empty for an undo ask."),
    Field("deadline_ms", 4, INT, comment="When the ask expires, in Unix milliseconds."),
    Field("attempt", 5, UINT),
    Field("traceparent", 6, STRING),
    Field("age_ms", 8, INT, comment="The time since the first attempt."),
    Field("lost", 9, UINT, comment="How often a Work stream broke after its worker had started the ask."),
    Field("interrupted", 10, BOOL, comment="Whether no worker has postponed the ask since then."),
)
"""The fields of `AsksResponse` that are those of a `LeasedAsk`."""
_REQUEST_JSON: Final = Field("request_json", 7, STRING, comment="The request, if no field below can hold all of it.")


class SpaceApi:
    """The builder of everything that follows the first service in a space's file.

    arguments: the members of each view or window that has arguments.
    queries: the schema of each query.
    omitted: why each part that cannot be described is missing, by a description of the part.
    """

    def __init__(self, messages: Messages, schema: Schema, arguments: dict[str, Schema]) -> None:
        self._messages = messages
        self._schema = schema
        self._arguments = arguments
        self._position = Field("position", 1, messages.position)
        self.queries: dict[str, Schema] = schema.get("queries", {})
        self.methods: dict[str, Rpc] = {}
        self.omitted: dict[str, str] = {}

    def extend_reads(self, read: Members, watch: Members) -> None:
        """Append the options of the first service's `Read` and `Watch`."""
        self._add_consistency(read)
        for presence in self._schema["presence"].values():
            self._attempt("WatchRequest.presence", partial(self._add_presence, watch, presence))

    def add_service(self, stub_names: list[str]) -> None:
        """Add the methods. stub_names: the service's name, and those that generated code derives from it."""
        if taken := [name for name in stub_names if name in self._messages.declared]:
            self.omitted[stub_names[0]] = f"a message has the name {taken[0]}: rename it with grpc_names"
            return
        self._messages.reserved.update(stub_names)

        self._add_listing()
        if self._schema.get("identifies"):
            self._add_identify()
        if self._schema["answers"]:
            self._add_asks()
        for name, stem in self._stems(self.queries).items():
            self._add_query(name, stem)
        if (blob := self._messages.blob) is not None:
            self._add_files(blob)

    def _attempt(self, part: str, add: Callable[[], None]) -> None:
        """Add a part that has the author's types. `add` must register its methods last."""
        try:
            with self._messages.transaction():
                add()
        except InvalidRequest as error:
            self.omitted[part] = str(error)
        except RecursionError:
            self.omitted[part] = "its types are nested too deeply"

    def _stems(self, names: Collection[str]) -> dict[str, str]:
        """Return what follows the verb in the methods of each handler or query. Those that would share it get no methods."""
        stems = {name: pascal(self._messages.choose(name)) for name in names}
        uses = Counter(stems.values())
        for name in names:
            if uses[stems[name]] > 1:
                self.omitted[f"the methods for `{name}`"] = f"another name also maps to {stems[name]}: set grpc_names"
                del stems[name]
        return stems

    def _add_plain(self, kind: MethodKind, given: Collection[Field], returned: Collection[Field], comment: str) -> Rpc:
        """Add a method whose name is its verb."""
        self.methods[kind.verb] = Rpc(kind, "", *self._messages.pair(kind.verb, given, returned), comment)
        return self.methods[kind.verb]

    # -- documents ---------------------------------------------------------------------------------------------------

    def _add_consistency(self, request: Members) -> None:
        request.append(Field("consistency", 3, STRING, comment='"linearizable" (the default), "at_least" or "any".'))
        request.append(Field("at_least", 4, self._messages.position, comment="The oldest position that may be read."))

    def _add_presence(self, request: Members, presence: Schema) -> None:
        value = {name: each for name, each in presence.items() if name != "visible"}
        self._messages.reveal(value)
        self._messages.add_fixed(request, PRESENCE_MEMBER, "presence", value, "The caller's presence while the watch lasts.")

    def _add_listing(self) -> None:
        given = [*_PAGE, Field("key_prefix", 5, STRING)]
        returned = [Field("keys", 2, STRING, "repeated"), _NEXT_PAGE_TOKEN]
        self._add_plain(MethodKind.LIST, given, returned, "Lists the keys of the documents.")

    def _add_identify(self) -> None:
        only_plain = "Only in a plain cluster."
        claims = [Field("email", 3, STRING, "", only_plain), Field("groups", 4, STRING, "repeated", only_plain)]
        comment = "Tells a document the email address and groups in the caller's token."
        self._add_plain(MethodKind.IDENTIFY, [KEY, IDEMPOTENCY_KEY, *claims], [self._position], comment)

    def _add_files(self, blob: Composite) -> None:
        part = [
            KEY._replace(comment="The document's key. Only `data` is read from later messages."),
            Field("media_type", 2, STRING),
            Field("size", 3, UINT, comment="If set, a file that is too large is rejected before its first byte."),
            Field("data", 4, BYTES, comment="The next bytes, at most 1 MiB."),
        ]
        comment = "Uploads a file, and returns the Blob to pass to a handler."
        self._add_plain(MethodKind.UPLOAD, part, [Field("blob", 2, blob)], comment)

        given = [KEY, Field("hash", 2, STRING, comment="That of a Blob in the caller's view.")]
        size = Field("size", 3, UINT, comment="That of the whole file.")
        returned = [Field("media_type", 2, STRING), size, Field("data", 4, BYTES)]
        download = self._add_plain(MethodKind.DOWNLOAD, given, returned, "Sends a file in parts.")
        self._messages.add_arguments(download.request, self._arguments)  # `Read` has them, so they can be described
        self._add_consistency(download.request)

    # -- asks --------------------------------------------------------------------------------------------------------

    def _add_asks(self) -> None:
        delivery = sorted([KEY, *DELIVERY, _REQUEST_JSON], key=lambda field: field.number)
        comment = "Leases the caller's asks to it, until they are answered or the stream ends."
        asks = self._add_plain(MethodKind.ASKS, _LEASES, delivery, comment)
        self._add_work(asks.response)
        refusal = [KEY, IDEMPOTENCY_KEY, _ASK, Field("reason", 4, STRING, comment="Required.")]
        self._add_plain(MethodKind.REFUSE, refusal, [self._position], "Closes an ask without an answer.")

        requests = self._schema.get("requests", {})
        for name, stem in self._stems(self._schema["answers"]).items():
            method = MethodKind.ANSWER.verb + stem
            self._attempt(method, partial(self._add_answer, method, name))
            if name in requests:
                self._attempt(f"the request of `{name}`", partial(self._add_request, asks.response, name, requests[name]))

    def _add_work(self, delivery: Members) -> None:
        undoes = Field("undoes", 5, BOOL, comment="Whether to receive undo asks. Any answer closes one.")
        opening = self._messages.declare(Members("WorkOpen", *_LEASES, undoes))
        after = Field("after_ms", 4, UINT, comment="In `finished`, the delay before an unanswered ask is sent again.")
        reference = self._messages.declare(Members("AskReference", KEY, _ASK, after))
        given = [
            Field("open", 2, opening, comment="In the first message, and only there."),
            Field("finished", 3, reference, "repeated", "The asks that stop counting toward `take`, answered or not."),
            Field("starting", 4, reference, "repeated", "The asks whose `lost` grows if the stream breaks before they finish."),
            Field("token", 5, STRING, comment="A renewed token for the same principal."),
            Field("probe", 6, BOOL, comment="Requests a response, which may be empty."),
        ]
        returned = [
            Field("asks", 2, delivery, "repeated"),
            Field("confirmed", 3, STRING, "repeated", "The IDs from `starting` that the gateway has recorded."),
        ]
        comment = "Like Asks, but the caller reports its progress. An empty response confirms that the stream is open."
        self._add_plain(MethodKind.WORK, given, returned, comment)

    def _add_request(self, delivery: Members, handler: str, request: Schema) -> None:
        self._messages.reveal(request)
        self._messages.add_members(delivery, {handler: request})

    def _add_answer(self, method: str, name: str) -> None:
        handler = self._schema["answers"][name]
        (value,) = handler["parameters"]["properties"].values()  # no client knows the parameter's name
        request, response = self._messages.pair(method, [KEY, IDEMPOTENCY_KEY, _ASK], [self._position])
        self._messages.reveal(value)
        self._messages.add_fixed(request, "value", "value", value, "Required.")
        self._messages.add_result(response, handler)
        self.methods[method] = Rpc(MethodKind.ANSWER, name, request, response, f"Answers an ask whose handler is {name}.")

    # -- queries -----------------------------------------------------------------------------------------------------

    def _add_query(self, name: str, stem: str) -> None:
        query = self.queries[name]
        if "feed" in query:
            self._attempt(MethodKind.FEED.verb + stem, partial(self._add_feed, name, stem))
        if "sort" in query:
            self._attempt(MethodKind.FIND.verb + stem, partial(self._add_index, name, stem))
        if query.get("measures"):
            self._attempt(MethodKind.AGGREGATE.verb + stem, partial(self._add_measures, name, stem))

    def _add_feed(self, name: str, stem: str) -> None:
        removed = Field("removed", 2, BOOL, comment="Whether the document was deleted, or has stopped exporting a value.")
        change = self._messages.declare(Members(f"{stem}Change", KEY, removed))
        self._messages.add_fixed(change, "value", "value", self.queries[name]["feed"])
        given = [Field("after", 3, STRING, comment="That of the previous response.")]
        returned = [
            Field("changes", 2, change, "repeated"),
            Field("after", 3, STRING),
            Field("more", 4, BOOL, comment="False once the feed has caught up."),
        ]
        method = MethodKind.FEED.verb + stem
        pair = self._messages.pair(method, given, returned)
        self.methods[method] = Rpc(MethodKind.FEED, name, *pair, f"Returns the next changes to the rows of {name}.")

    def _add_index(self, name: str, stem: str) -> None:
        messages = self._messages
        query = self.queries[name]
        aggregate = name.partition(".")[0]
        row = messages.row(aggregate, query["row"])
        returned = [Field("rows", 2, row, "repeated"), _NEXT_PAGE_TOKEN, *_COVERAGE]
        request, response = messages.pair(MethodKind.FIND.verb + stem, [*_PAGE, Field("reverse", 5, BOOL)], returned)
        self._add_filter(request, name, stem)

        bound = messages.declare(Members(f"{stem}Bound"))
        messages.add_members(bound, query["sort"])
        messages.add_fixed(bound, KEY_MEMBER, "key", TEXT)
        request.add("start", "start", bound, "Inclusive. Set the first sort field that `where` leaves unset, or else the key.")
        request.add("stop", "stop", bound, "Exclusive.")
        self._add_with_watch(stem, Rpc(MethodKind.FIND, name, request, response, f"Returns a page of {name}."))

    def _add_measures(self, name: str, stem: str) -> None:
        documents = Field("documents", 6, INT, comment="How many documents are included, or 0 if that is hidden.")
        request, response = self._messages.pair(MethodKind.AGGREGATE.verb + stem, [], [*_COVERAGE, documents])
        self._add_filter(request, name, stem)
        self._messages.add_members(response, self.queries[name]["measures"])
        self._add_with_watch(stem, Rpc(MethodKind.AGGREGATE, name, request, response, f"Evaluates {name}."))

    def _add_filter(self, request: Members, name: str, stem: str) -> None:
        if members := self.queries[name]["where"]:
            request.add("where", "where", self._messages.record(("where", name), f"{stem}Filter", members))

    def _add_with_watch(self, stem: str, query: Rpc) -> None:
        """Add a query and its live form, which has its own messages because `buf lint` lets no two methods share one."""
        method = MethodKind.WATCH_QUERY.verb + stem
        request = self._messages.alias(query.request, f"{method}Request")
        response = self._messages.alias(query.response, f"{method}Response")
        comment = "Sends the whole result, and again after it changes."
        self.methods[query.kind.verb + stem] = query
        self.methods[method] = Rpc(MethodKind.WATCH_QUERY, query.channel, request, response, comment)
