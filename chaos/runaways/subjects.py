"""The author code of the triggers. See `bundles` for the code around it."""

from __future__ import annotations

from typing import Final

from chaos.runaways.bundles import JavaScript, Python, Subject, Unsupported

_CONDITIONS: Final = Unsupported("policies are conditions, which cannot loop")
_COUNT: Final = {"args": {"count": "int"}}
_BURN: Final = "{ burn(); }"
_BURN_IF_ARMED: Final = '{ burn(get("armed")); }'
_READ: Final = 'burn(get("armed")) && get("total")'

HEALTHY: Final = Python()

# -- commands --------------------------------------------------------------------------------------------------------------

HANDLERS: Final = Subject(
    Python("""
        @on.message
        def run(self, ctx: Command) -> None:
            burn()

        @on.delete
        def remove(self, ctx: Command) -> bool:
            return burn()

        @on.http("/run")
        def post(self, ctx: Command, request: Request) -> None:
            burn()

        @read.http("/run")
        def get(self) -> bool:
            return burn()

        @on.webhook("run")
        def hook(self, ctx: Command, request: Request) -> None:
            burn()

        @on.adopt
        def adopt(self, ctx: Command, guest: Principal) -> None:
            burn()
    """),
    JavaScript(
        {
            "messages": {"run": {}},
            "delete": {},
            "adopt": {},
            "routes": {
                "post": {"path": "/run", "method": "POST", "result": "bool"},
                "get": {"path": "/run", "method": "GET", "result": "bool"},
                "hook": {"path": "/-webhook/run", "method": "POST"},
            },
        },
        {
            "message run": _BURN,
            "delete": "burn()",
            "adopt": _BURN,
            "route post": "burn()",
            "route get": "burn()",
            "route hook": _BURN,
        },
    ),
)

IDENTIFY: Final = Subject(
    Python(
        """
        @on.identify
        def identify(self, ctx: Command, user: Identity) -> None:
            burn()
        """,
        before="from moot import Identity",
    ),
    JavaScript({"identify": {}}, {"identify": _BURN}),
)

TURNING: Final = Subject(
    Python("""
        @on.message
        def run(self, ctx: Command) -> None:
            burn(self.armed)

        @on.message
        def relay(self, ctx: Command) -> None:
            ctx.send(Subject.run, ctx.key)
    """),
    JavaScript(
        {"messages": {"run": {}, "relay": {}}},
        {
            "message run": _BURN_IF_ARMED,
            "message relay": 'times(1, () => ({ do: "send", to: mootRead("", "key"), call: "run" }))',
        },
    ),
)
"""A handler that is cheap until the document's state changes."""

CONSTRUCTOR: Final = Subject(
    Python("""
        @on.construct
        def construct(self, ctx: Command) -> None:
            burn(ctx.key != "neighbour")
    """),
    JavaScript({"construct": {}}, {"construct": '{ burn(!mootRead("", "key").includes("neighbour")); }'}),
)

ALARMS: Final = Subject(
    Python("""
        @on.message
        def after(self, ctx: Command, count: int) -> None:
            for _ in range(count):
                ctx.after(SOON, self.ring)

        @on.message
        def every(self, ctx: Command, count: int) -> None:
            for _ in range(count):
                ctx.every(SOON, self.ring)

        @on.message
        def cron(self, ctx: Command, count: int) -> None:
            for _ in range(count):
                ctx.cron("* * * * *", self.ring)

        @on.alarm
        def ring(self, ctx: Command) -> None:
            burn()
    """),
    JavaScript(
        {"messages": {"after": _COUNT, "every": _COUNT, "cron": _COUNT}, "alarms": {"ring": {}}},
        {
            "message after": 'times(call.args.count, () => ({ do: "after", ms: SOON, call: "ring" }))',
            "message every": 'times(call.args.count, () => ({ do: "every", ms: SOON, call: "ring" }))',
            "message cron": 'times(call.args.count, () => ({ do: "cron", expression: "* * * * *", call: "ring" }))',
            "alarm ring": _BURN,
        },
    ),
)

FAILED_ALARM: Final = Subject(
    Python("""
        @on.message
        def after(self, ctx: Command) -> None:
            ctx.after(SOON, self.ring)

        @on.alarm
        def ring(self, ctx: Command) -> None:
            if not self.armed:
                raise ValueError("not yet")
            burn()
    """),
    JavaScript(
        {"messages": {"after": {}}, "alarms": {"ring": {}}},
        {
            "message after": 'times(1, () => ({ do: "after", ms: SOON, call: "ring" }))',
            "alarm ring": '{ if (!get("armed")) throw new Error("not yet"); burn(); }',
        },
    ),
)
"""An alarm that fails at once, and has the bug when an operator repeats it."""

ASKS: Final = Subject(
    Python("""
        asks: list[str] = field.public()

        @on.message
        def ask(self, ctx: Command, count: int, seconds: int) -> None:
            for _ in range(count):
                self.asks.append(ctx.ask(ctx.sender, 0, self.answered, seconds * SOON))

        @on.answer
        def answered(self, ctx: Command, value: Maybe[int]) -> None:
            burn()
    """),
    JavaScript(
        {
            "fields": {"asks": {"type": "list[str]", "visible": "public"}},
            "messages": {"ask": {"args": {"count": "int", "seconds": "int"}}},
            "answers": {"answered": {"value": "int"}},
        },
        {
            "message ask": """times(call.args.count, () => (
                { do: "ask", of: call.who, request: 0, then: "answered", within: call.args.seconds * SOON, into: "/asks/-" }
            ))""",
            "answer answered": _BURN,
        },
    ),
)

FLOWS: Final = Subject(
    Python("""
        @on.message
        def start(self, ctx: Command, count: int) -> None:
            for _ in range(count):
                ctx.start(self.flow)

        async def flow(self, ctx: Command) -> None:
            await ctx.sleep(SOON)
            burn()
    """),
    Unsupported("there are no flows"),
)

SENDS: Final = Subject(
    Python("""
        @on.message
        def run(self, ctx: Command) -> None:
            burn()

        @on.message
        def scatter(self, ctx: Command, count: int) -> None:
            for number in range(count):
                ctx.send(Subject.run, f"receiver-{ctx.index}-{number}", on_missing="create")

        @on.message
        def repeat(self, ctx: Command, count: int) -> None:
            for _ in range(count):
                ctx.send(Subject.run, "receiver", on_missing="create")

        @on.message
        def call(self, ctx: Command, count: int) -> None:
            for number in range(count):
                ctx.send(Subject.add, f"receiver-{ctx.index}-{number}", then=self.returned, on_missing="create")

        @on.answer
        def returned(self, ctx: Command, value: Maybe[None]) -> None:
            burn()
    """),
    JavaScript(
        {
            "messages": {"run": {}, "scatter": _COUNT, "repeat": _COUNT, "call": _COUNT},
            "answers": {"returned": {"value": "None"}},
        },
        {
            "message run": _BURN,
            "message scatter": """times(call.args.count, (at) => (
                { do: "send", to: `receiver-${call.index}-${at}`, call: "run", creates: true }
            ))""",
            "message repeat": 'times(call.args.count, () => ({ do: "send", to: "receiver", call: "run", creates: true }))',
            "message call": """times(call.args.count, (at) => (
                { do: "send", to: `receiver-${call.index}-${at}`, call: "add", then: "returned", creates: true }
            ))""",
            "answer returned": _BURN,
        },
    ),
)

CONNECT: Final = Subject(
    Python("""
        @on.connect
        def connect(self, ctx: Command) -> None:
            burn(self.armed)
    """),
    JavaScript({"connect": {}}, {"connect": _BURN_IF_ARMED}),
)

DISCONNECT: Final = Subject(
    Python("""
        @on.disconnect
        def disconnect(self, ctx: Command) -> None:
            burn(self.armed)
    """),
    JavaScript({"disconnect": {}}, {"disconnect": _BURN_IF_ARMED}),
)

_TOTALS: Final = """
    class Totals(Aggregate, source=Subject.shown):
        gate = anyone
        documents = measure.count()
"""
_EXPORTS: Final = {"exports": {"shown": {"result": "int"}}}
_AGGREGATES: Final = {
    "aggregates": {"Totals": {"source": "shown", "gate": "anyone", "measures": {"documents": {"kind": "count"}}}}
}

UPGRADE: Final = Subject(
    Python(
        """
        @read.export
        def shown(self) -> int:
            return self.total
        """,
        after=_TOTALS,
        upgrade="""
        @on.upgrade(since=1)
        def upgrade(self, ctx: Command) -> None:
            burn(self.armed)
        """,
    ),
    JavaScript(
        _EXPORTS | _AGGREGATES, {"export shown": 'get("total")', "upgrade 1": _BURN_IF_ARMED}, upgrade={"upgrades": {"1": {}}}
    ),
)

# -- links and exports -----------------------------------------------------------------------------------------------------

LINK_HANDLER: Final = Subject(
    Python("""
        @read.export
        def shown(self) -> int:
            return self.total

        source = link(shown, key=lambda self: "source" if self.armed else None)

        @on.link(source)
        def updated(self, ctx: Command) -> None:
            burn(self.source.get(0) > 0)
    """),
    JavaScript(
        _EXPORTS | {"links": {"source": {"export": "shown", "told": True}}},
        {
            "export shown": 'get("total")',
            "keys source": 'get("armed") ? "source" : null',
            "link source": '{ burn(mootRead("source", "source") > 0); }',
        },
    ),
)

LINK_KEY: Final = Subject(
    Python("""
        @read.export
        def shown(self) -> int:
            return self.total

        source = link(shown, key=lambda self: "source" if burn(self.armed) and self.armed else None)
    """),
    JavaScript(
        _EXPORTS | {"links": {"source": {"export": "shown"}}},
        {"export shown": 'get("total")', "keys source": 'burn(get("armed")) && null'},
    ),
)

LINKED_EXPORT: Final = Subject(
    Python("""
        target: str = field.public("")

        @read.export
        def shown(self) -> int:
            return burn(self.armed) * self.total

        source = link(shown, key=lambda self: self.target)

        @on.message
        def follow(self, ctx: Command, key: str) -> None:
            self.target = key
    """),
    JavaScript(
        _EXPORTS
        | {
            "fields": {"target": {"type": "str", "default": ""}},
            "messages": {"follow": {"args": {"key": "str"}}},
            "links": {"source": {"export": "shown"}},
        },
        {
            "export shown": _READ,
            "keys source": 'get("target") || null',
            "message follow": 'set("target", call.args.key)',
        },
    ),
)

EXPORT_POLICY: Final = Subject(
    Python("""
        @read.policy
        def may_link(self, who: Principal) -> bool:
            return burn()

        @read.export(to=may_link)
        def shown(self) -> int:
            return self.total

        source = link(shown, key=lambda self: "source" if self.armed else None)
    """),
    _CONDITIONS,
)

AGGREGATED_EXPORT: Final = Subject(
    Python(
        """
        @read.export
        def shown(self) -> int:
            return burn(self.armed) * self.total
        """,
        after=_TOTALS,
    ),
    JavaScript(_EXPORTS | _AGGREGATES, {"export shown": _READ}),
)

# -- views -----------------------------------------------------------------------------------------------------------------

SHARED_VIEW: Final = Subject(
    Python("""
        @read.view
        def shown(self, page: int = 0) -> int:
            return burn(self.armed) * self.total
    """),
    JavaScript({"views": {"shown": {"result": "int", "args": {"page": {"type": "int", "default": 0}}}}}, {"view shown": _READ}),
)

PERSONAL_VIEW: Final = Subject(
    Python("""
        @read.view
        def shown(self, who: Principal) -> int:
            return burn(self.armed) * self.total
    """),
    JavaScript({"views": {"shown": {"result": "int", "who": True}}}, {"view shown": _READ}),
)

VIEW_ARGUMENTS: Final = Subject(
    Python("""
        @read.view
        def shown(self, page: int = 0) -> bool:
            return burn(page > 0)
    """),
    JavaScript(
        {"views": {"shown": {"result": "bool", "args": {"page": {"type": "int", "default": 0}}}}},
        {"view shown": "burn(call.args.page > 0)"},
    ),
)

# -- gates and policies ----------------------------------------------------------------------------------------------------

GATE: Final = Subject(
    Python("""
        @read.gate
        def admits(self, who: Principal) -> bool:
            return burn(self.armed and who.agent != "author")
    """),
    JavaScript({"gate": {}}, {"gate": 'burn(get("armed") && !call.who.startsWith("author"))'}),
)

_POLICY: Final = """
        @read.policy
        def may(self, who: Principal) -> bool:
            return burn(self.armed)
"""

ALLOW_POLICY: Final = Subject(
    Python(
        _POLICY
        + """
        likes: Tally = field.public(add=may)

        @on.message(allow=may)
        def run(self, ctx: Command) -> None:
            self.total += 1
        """
    ),
    _CONDITIONS,
)

FIELD_POLICY: Final = Subject(Python(_POLICY + "\n        secret: int = field.visible(may, 0)"), _CONDITIONS)

_FILL: Final = """
        @on.message
        def fill(self, ctx: Command) -> None:
            for _ in range(100):  # together, their policies have the budget of one command
                self.rows.%s(Row(number=0))
"""

ROW_POLICY: Final = Subject(
    Python(
        """
        @read.policy
        def may(self, row: Row, who: Principal) -> bool:
            return burn()

        rows: Table[Row] = field.visible(may)
        """
        + _FILL % "put",
        before="""
        class Row(Record):
            number: int
        """,
    ),
    _CONDITIONS,
)

RECORD_POLICY: Final = Subject(
    Python(
        "\n        rows: list[Row] = field.public()\n" + _FILL % "append",
        before="""
        class Row(Record):
            @read.policy
            def may(self, who: Principal) -> bool:
                return burn()

            number: int = field.visible(may, 0)
        """,
    ),
    Unsupported("the fields of records have no policies"),
)

EVENT_POLICY: Final = Subject(
    Python(
        """
        @read.policy
        def may(self, event: Rung, who: Principal) -> bool:
            return burn()

        @on.message
        def emit(self, ctx: Command) -> None:
            for number in range(32):
                ctx.emit(Rung(number=number), to=self.may)
        """,
        before="""
        class Rung(Event):
            number: int
        """,
    ),
    _CONDITIONS,
)

PRESENCE_POLICY: Final = Subject(
    Python(
        _POLICY + "\n        cursors: Presence[Cursor] = field.visible(may)",
        before="""
        class Cursor(Record):
            at: int
        """,
    ),
    _CONDITIONS,
)

STATELESS_GATES: Final = Subject(
    Python(
        """
        @read.listing
        def may_list(self, who: Principal) -> bool:
            return burn()

        @read.export
        def shown(self) -> int:
            return self.total
        """,
        after="""
        class Totals(Aggregate, source=Subject.shown):
            documents = measure.count()

            @read.gate
            def admits(self, who: Principal) -> bool:
                return burn()

        class Changes(Aggregate, source=Subject.shown):
            gate = anyone
            documents = measure.count()

            @read.feed
            def may_follow(self, who: Principal) -> bool:
                return burn()
        """,
    ),
    _CONDITIONS,
)
