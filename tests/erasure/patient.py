"""A document that stores words in every way that Moot offers."""

from datetime import timedelta

from moot import (
    Aggregate,
    Blob,
    Command,
    Document,
    Identity,
    Principal,
    Record,
    Refused,
    Text,
    anyone,
    field,
    measure,
    on,
    read,
)


class NotInvited(Refused):
    pass


class Entry(Record):
    address: str
    text: str = field.private()
    tags: list[str] = field.private()
    members: list[Principal] = field.private()


class Patient(Document):
    gate = anyone

    notes: dict[str, str] = field.private()
    entry: Entry | None = field.private(None)
    scan: Blob | None = field.private(None)
    emails: dict[Principal, str] = field.private()
    letter: Text = field.private()
    consultation: str = field.private("")

    @on.construct
    def admit(self, ctx: Command, objection: str = "") -> None:
        if objection:
            raise NotInvited()

    @on.message
    def type(self, ctx: Command, text: str) -> None:
        self.letter.splice(0, 0, text)

    @on.message
    def consult(self, ctx: Command, doctor: Principal, question: str, guess: str) -> None:
        self.consultation = ctx.start(self.await_opinion, doctor, question, guess)

    async def await_opinion(self, ctx: Command, doctor: Principal, question: str, guess: str) -> None:
        opinion = await ctx.ask(doctor, question, str, within=timedelta(days=365))
        self.notes[guess] = opinion.value_or("")

    @on.message
    def note(self, ctx: Command, name: str, text: str) -> str:
        self.notes[name] = text
        return text

    @on.message
    def enter(self, ctx: Command, address: str, text: str, tag: str, member: Principal) -> None:
        self.entry = Entry(address, text, [tag], [member])

    @on.message
    def attach(self, ctx: Command, scan: Blob) -> None:
        self.scan = scan

    @on.message
    def remind(self, ctx: Command, text: str) -> None:
        ctx.after(timedelta(milliseconds=1), self.ring, text)

    @on.alarm
    def ring(self, ctx: Command, text: str) -> None:
        self.notes.pop(text)  # fails

    @on.identify
    def identified(self, ctx: Command, user: Identity) -> None:
        if "invited" not in user.groups:
            raise NotInvited()
        self.emails[ctx.sender] = user.email

    @on.message
    def forget(self, ctx: Command) -> None:
        self.notes.clear()
        self.emails.clear()
        self.letter.splice(0, len(self.letter), "")
        ctx.cancel(self.consultation)
        self.entry = None
        self.scan = None

    @on.delete
    def discharge(self, ctx: Command) -> bool:
        return True

    @read.export
    def listed(self) -> Entry | None:
        return self.entry


class Patients(Aggregate, source=Patient.listed):
    gate = anyone

    mine = measure.index("address", of="members", words="text", tags="tags", disclose=True)
    per_address = measure.group("address")
    last_address = measure.max("address")
