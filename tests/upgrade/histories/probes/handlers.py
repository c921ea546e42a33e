"""Probes of what handlers receive and cause: requests, alarms, asks, events, messages, links and the gate."""

from base64 import b64encode
from datetime import timedelta

import pytest

from cluster.foundation.session.operations import Kind
from tests.upgrade.histories.probes.driver import ANN, NEWEST, RELEASE, attempt, evaluate, program, releases, start

PINS = [NEWEST, None] if 5 <= RELEASE <= 8 else [NEWEST]
"""Releases 0.5 to 0.8 gave other rules to code without a pin."""
RESERVED = {"watch": 2, "token": 2, "add": 2, "aggregate": 2, "upload": 3, "webhook": 4}
"""The paths of the gateway, each with the first release that reserved it."""
GUEST = f"~{'0' * 32}@guest"


def probe_effects():
    evaluate(
        """
        ctx.after(timedelta(1), self.ring, 'x')
        for id in 'aba': ctx.after(timedelta(1), self.ring, 1, id=id); 0
        ctx.ask(ctx.sender, 1, self.got, timedelta(-1)); 0
        ctx.cancel('nothing')
        ctx.cancel(5)
        ctx.emit(Rang(), to=Other().sees)
        ctx.emit(Rang(), to=self.blind)
        !for _ in range(22): ctx.ask(ctx.sender, 'x' * 200_000, self.got, timedelta(1)); 0
        !for _ in range(1100): ctx.ask(ctx.sender, 1, self.got, timedelta(1)); 0
        ctx.start(self.case_0)
        ctx.sleep(timedelta(1))
        ctx.all([]); 0
        ctx.first([])
        ctx.cron('0 0 * * *', self.ring, 1, id='five')
        ctx.cron('@daily', self.ring, 1, id='macro')
        on.webhook('mail') and 0
        ctx.delete()
        """,
        module="""
        class Rang(Event):
            pass

        class Other(Record):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return True
        """,
        members="""
        @on.alarm
        def ring(self, ctx: Command, number: int) -> None: ...

        @on.answer
        def got(self, ctx: Command, value: Maybe[int]) -> None: ...

        @read.policy
        def blind(self, who: int) -> bool:
            return True
        """,
    )


@releases(8, 8)
def probe_newer_parameters_in_format_2():
    """Releases 0.1 and 0.2 raised TypeError for `step`. All later ones raise AttributeError in code of those formats."""
    evaluate(
        """
        ctx.ask(ctx.sender, 1, self.got, timedelta(1), step='a') and 0
        ctx.send(Probe.case_0, 'other', step='a') and 0
        """,
        members="@on.answer\ndef got(self, ctx: Command, value: Maybe[int]) -> None: ...",
        pin=2,
    )


def probe_bodies():
    evaluate(
        r"""
        Request('POST').files()
        Request('POST', body=b'{"n":1,"m":2}').json(Order)
        Request('POST', body=b'{"n":"x"}').json(Order)
        Request('POST', body=b'{"n":"1"}').json(Order)
        Request('POST', body=b'{"n":1.0}').json(Order)
        Request('POST', body=b'{"n":[1]}').json(dict)
        Request('POST', body=b'1,"n":2').json(int | None)
        Request('POST', body=b'100000000000000000000').json(float)
        Request('POST', body=b'payload=1', media_type='application/x-www-form-urlencoded').json(int)
        len(Request('POST', body=b'[' + b'1,' * 200 + b'1]').json(list[int]))
        Request('POST', body=FORM, media_type='multipart/form-data').form()
        Request('POST', body=ENCODED, media_type='multipart/form-data').form()
        Request('POST', body=NESTED, media_type='multipart/form-data').form()
        Response('', headers={'Location': '/'}).headers
        """,
        module=r"""
        PART = b'--b\r\nContent-Disposition: form-data; name="a"\r\n'
        FORM = PART + b"\r\none\r\n--b--\r\n"
        ENCODED = PART + b"Content-Transfer-Encoding: base64\r\n\r\nb25l\r\n--b--\r\n"
        FILE = b'--c\r\nContent-Disposition: file; filename="f"\r\n\r\none\r\n--c--'
        NESTED = PART + b"Content-Type: multipart/mixed; boundary=c\r\n\r\n" + FILE + b"\r\n--b--\r\n"

        class Order(Record):
            n: int
        """,
    )


def probe_routes():
    _, ann = start(
        r"""
        class Site(Document):
            gate = anyone

            @on.http("/headers")
            def headers(self, ctx: Command, request: Request) -> str:
                return f"{request.headers.get('Prefer')} {isinstance(request.headers, dict)} {request.headers}"

            @on.http("/redirect")
            def redirect(self, ctx: Command) -> Response:
                response = Response("")
                response.headers["location"] = "a\r\nb"
                return response

            @on.http("/{a}/{b}")
            def two(self, ctx: Command, a: str, b: str) -> str:
                return "any"

            @on.http("/{z}/edit")
            def one(self, ctx: Command, z: str) -> str:
                return "edit"
        """
    )
    for path in ("/headers", "/redirect", "/x/edit"):
        attempt(ann.http.post, path, headers={"prefer": "1"})


@pytest.mark.parametrize("path", [path for path, first in RESERVED.items() if first > RELEASE])
def probe_reserved_paths(path):
    _, ann = start(
        f"""
        class Site(Document):
            gate = anyone

            @on.http("/-{path}")
            def own(self, ctx: Command) -> str:
                return "own"

            @on.http("/-{path}/y")
            def below(self, ctx: Command) -> str:
                return "below"
        """
    )
    ann.http.post(f"/-{path}")
    ann.http.post(f"/-{path}/y")


def probe_denials():
    document, _ = start(
        """
        class Guarded(Document):
            gate = anyone

            @read.policy
            def sees(self, who: Principal) -> bool:
                return 1 // (len(who.agent) - 1) == 1

            @on.message(allow=sees)
            def go(self, ctx: Command) -> None: ...
        """
    )
    for who in (ANN, "x@acme"):
        attempt(document.visitor(who).go)


def probe_hidden_values():
    _, ann = start(
        """
        from cluster import StaleEdit

        class Card(Record):
            @read.policy
            def sees(self, who: Principal) -> bool:
                return who.agent == "bob"

            face: str = field.visible(sees, "ace")
            pin: int = field.private(7)

        class Lost(Refused):
            pass

        class Hand(Document):
            gate = anyone
            text: Text = field.private()
            votes: Tally = field.private(add=anyone)

            @on.message
            def show(self, ctx: Command) -> Card:
                ctx.sender = Principal("bob", "acme")
                return Card()

            @on.message
            def edit(self, ctx: Command) -> None:
                raise StaleEdit("secret", 1)

            @on.message
            def lose(self, ctx: Command) -> None:
                refusal = Lost(1)
                refusal.args = (Card(),)
                raise refusal
        """
    )
    for channel in ("show", "edit", "lose"):
        attempt(ann.send, channel)
    ann.send("votes", {"by": 2})


@releases(2)
def probe_refusal_with_fields():
    evaluate(
        "!raise Lost('gone', card=Card()); 0",
        module="""
        from dataclasses import dataclass

        class Card(Record):
            pin: int = field.private(7)

        @dataclass
        class Lost(Refused):
            why: str
            card: Card
        """,
    )


@releases(3, 3)
def probe_name_of_a_guest():
    document, _ = start("class Open(Document):\n    gate = anyone\n    votes: Tally = field.public(add=anyone)")
    document.visitor(GUEST).send("votes", {"by": 1})


@releases(2)
def probe_table_as_a_result():
    one, ann = start(
        """
        class Row(Record):
            name: str

        class Shelf(Document, on_missing="create"):
            gate = anyone
            rows: Table[Row] = field.public(key="name")
            log: list[str] = field.public()

            @on.message
            def fetch(self, ctx: Command) -> None:
                ctx.send(Shelf.give, "other", then=self.fetched, on_missing="create")

            @on.message
            def give(self, ctx: Command) -> Table[Row]:
                self.rows.put(Row("a"))
                return self.rows

            @on.answer
            def fetched(self, ctx: Command, rows: Maybe[Table[Row]]) -> None:
                self.log.append(str(rows))
        """
    )
    attempt(ann.give)
    ann.fetch()
    one.advance(timedelta(seconds=1))


def probe_large_messages():
    _, ann = start(
        """
        class Sum(Document):
            gate = anyone

            @on.message
            def add(self, ctx: Command, numbers: list[int]) -> list[int]:
                return numbers[:1]
        """
    )
    ann.add(numbers=[1] * 10_000)


def probe_repair():
    document, _ = start(
        """
        class Pair(Record):
            x: int = 1
            y: int = 2

        class Box(Document):
            gate = anyone
            share: float = 1.0
            pair: Pair = field.public(Pair())
        """
    )
    document.repair(
        [{"op": "test", "path": "/share", "value": 1.0}, {"op": "replace", "path": "/pair/x", "value": 3}], reason="a"
    )


@releases(4)
@pytest.mark.parametrize("pin", PINS)
def probe_overdue_schedule(pin):
    document, ann = start(
        """
        class Clock(Document):
            gate = anyone
            rings: int = 0

            @on.message
            def wind(self, ctx: Command) -> None:
                ctx.after(timedelta(minutes=1), self.rewind)
                ctx.cron("* * * * *", self.ring, id="bell")

            @on.alarm
            def rewind(self, ctx: Command) -> None:
                ctx.cron("* * * * *", self.ring, id="bell")

            @on.alarm
            def ring(self, ctx: Command) -> None:
                self.rings += 1
        """,
        pin=pin,
    )
    ann.wind()
    document.advance(timedelta(minutes=3))


@releases(2)
def probe_other_documents():
    source = """
        from cluster import link

        class Player(Record):
            name: str = "ann"

        class Peer(Document, on_missing="create"):
            partner_key: str = field.public("b")
            log: list[str] = field.public()

            @read.gate
            def admits(self, who: Principal) -> bool:
                return "closed" not in self.log

            @read.export
            def size(self) -> int:
                return len(self.log)

            partner = link(size, key=lambda self: self.partner_key)

            @on.message
            def follow(self, ctx: Command, key: str) -> str:
                self.partner_key = key
                return str(self.partner)

            @on.message
            def close(self, ctx: Command) -> None:
                self.log.append("closed")

            @on.message
            def tell(self, ctx: Command, key: str) -> None:
                ctx.send(Peer.take, key, [1] * 10_000, then=self.told)

            @on.message
            def take(self, ctx: Command, numbers: list[int]) -> Player:
                return Player()

            @on.answer
            def told(self, ctx: Command, player: Maybe[Player]) -> None:
                self.log.append(str(player.present))
        """
    cls = program(source)
    one = cls.simulate(by=ANN, key="a")
    others = [one.beside(cls, by=ANN, key=key) for key in "bc"]
    ann = one.visitor(ANN)
    others[1].visitor(ANN).send("close")
    for key in "cbb":
        attempt(ann.follow, key=key)
        ann.tell(key=key)
        one.advance(timedelta(seconds=1))

    newer = source.replace('name: str = "ann"', 'name: str = "ann"\n            luck: int = 2')
    newer = newer.replace("class Peer(Document,", "class Peer(Document, version=2,")
    one.part(others[0])
    ann.tell(key="b")
    one.deploy(program(newer))
    one.join()
    one.advance(timedelta(seconds=5))


@releases(4)
@pytest.mark.parametrize("pin", PINS)
def probe_gate(pin):
    document, ann = start(
        """
        class Club(Document, guests=True):
            banned: OrderedSet[str] = field.public()
            log: list[str] = field.public()

            @read.gate
            def admits(self, who: Principal) -> bool:
                return who.agent not in self.banned

            @on.message
            def ban(self, ctx: Command, agent: str) -> None:
                self.banned.add(agent)

            @on.message
            def poll(self, ctx: Command, voter: Principal) -> None:
                ctx.ask(voter, "yes?", self.voted, timedelta(hours=1))

            @on.answer
            def voted(self, ctx: Command, vote: Maybe[bool]) -> None:
                self.log.append(str(vote.present))

            @on.adopt
            def adopt(self, ctx: Command, guest: Principal) -> None:
                self.log.append("adopted")
        """,
        pin=pin,
    )
    bob = document.visitor("bob@acme")
    ann.poll(voter=bob.who)
    (ask,) = bob.asks()
    ann.ban(agent="bob")
    attempt(ask.answer, True)
    attempt(bob.adopt_guest, document.guest("bob"))
    document.advance(timedelta(hours=2))


@releases(4)
@pytest.mark.parametrize("pin", PINS)
def probe_index_limits(pin):
    document, ann = start(
        """
        from cluster import Aggregate, measure

        class Ticket(Document):
            gate = anyone
            padding: str = field.public("")

            @read.export
            def text(self) -> str:
                return self.padding * 700

            @on.message
            def grow(self, ctx: Command) -> None:
                self.padding += "x" * 100

            @on.message
            def arm(self, ctx: Command) -> None:
                self.padding = ""
                ctx.after(timedelta(seconds=1), self.ring)

            @on.alarm
            def ring(self, ctx: Command) -> None:
                self.padding += "x" * 100

        class Tickets(Aggregate, source=Ticket.text):
            gate = anyone
            every = measure.index()
        """,
        pin=pin,
    )
    attempt(ann.grow)
    ann.arm()
    document.advance(timedelta(seconds=2))


@releases(8, 8)
def probe_unknown_outcome():
    """An imported message is never delivered, so its outcome is unknown."""
    source = """
        class Payer(Document):
            gate = anyone
            refunds: int = field.public(0)

            @on.message
            def pay(self, ctx: Command) -> None:
                ctx.send(Payer.pay, "b", then=self.paid)

            @on.answer
            def paid(self, ctx: Command, done: Maybe[None]) -> None:
                self.refunds += not done.present
        """
    cls = program(source)
    one = cls.simulate(by=ANN, key="a")
    one.part(one.beside(cls, by=ANN, key="b"))
    one.visitor(ANN).pay()
    live = one.node.document(one.document)
    order = {"index": live.index, "code": live.code_hash.hex(), "state": b64encode(live.instance.dump()).decode()}
    one.node.operator(Kind.IMPORT, one.document._replace(key="c"), ANN, order)
    one.advance(timedelta(seconds=5))


@releases(8, 8)
def probe_resent_message():
    source = """
        class Payer(Document):
            gate = anyone

            @on.message
            def pay(self, ctx: Command) -> None:
                ctx.send(Payer.pay, "absent")
        """
    one = program(source).simulate(by=ANN, key="a")
    one.visitor(ANN).pay()
    one.advance(timedelta(seconds=1))
    (failure,) = one.node.document(one.document).failed.kept
    one.node.operator(Kind.REPEAT, one.document, ANN, {"position": failure.position})
    one.advance(timedelta(seconds=1))
