"""The simulator's own document with flows. Each flow notes its parts, so that one that is lost, repeated or too early shows."""

from datetime import datetime, timedelta

from moot import Cancelled, Command, Document, Principal, Record, Table, anyone, field, on

MILLISECOND = timedelta(milliseconds=1)
WORKER = Principal("runner", "sim")
PARTS = 6


class Job(Record):
    """parts: the numbers of the parts that have run; those of a flow that was cancelled end with 0.

    found: what the flows below this one have found. failing: a part that fails until `mended`. question: is open now.
    """

    number: int
    failing: int
    mended: datetime
    parts: list[int] = field.public()
    found: list[int] = field.public()
    question: str = field.public("")
    flow: str = field.public("")


class Errand(Document, version=1):
    """Each number once, so that a second flow shows."""

    gate = anyone

    jobs: Table[Job] = field.public(key="number")
    heard: list[int] = field.public()

    @on.message
    def go(self, ctx: Command, number: int, pause_ms: int, failing: int, mended_ms: int) -> str:
        """Start a flow. Returns the id of its question."""
        if number in self.jobs:
            return ""
        job = self.jobs.put(Job(number, failing, ctx.now + mended_ms * MILLISECOND))
        flow = ctx.start(self.run, job, pause_ms * MILLISECOND)
        job.flow = flow
        return job.question

    @on.message
    def stop(self, ctx: Command, number: int) -> int:
        """Cancel a flow by what it waits for, or by its own id."""
        job = self.jobs.get(number)
        return 0 if job is None else ctx.cancel(job.question) or ctx.cancel(job.flow)

    @on.message
    def hear(self, ctx: Command, number: int) -> int:
        self.heard.append(number)
        return number

    async def run(self, ctx: Command, job: Job, pause: timedelta) -> None:
        part = 0
        try:
            question = ctx.ask(WORKER, job.number, str, 5 * pause)
            job.question = question.id
            await question
            part = self.note(ctx, job, part)
            await ctx.sleep(pause, step="pause")
            part = self.note(ctx, job, part)
            await ctx.send(Errand.hear, "ear", job.number, on_missing="create")
            part = self.note(ctx, job, part)
            quickest = self.below(ctx, pause, ctx.random.integer(0, 6))
            await ctx.first(quickest, ctx.sleep(3 * pause), ctx.ask(WORKER, 0, str, 4 * pause))
            part = self.note(ctx, job, part)
            job.found = await ctx.all([self.below(ctx, pause, place) for place in range(3)])
            part = self.note(ctx, job, part)
            for _ in range(2):
                await ctx.sleep(pause)
            self.note(ctx, job, part)
        except Cancelled:
            await ctx.sleep(pause)
            job.parts.append(0)

    async def below(self, ctx: Command, pause: timedelta, place: int) -> int:
        await ctx.sleep(place * pause)
        return place * 10

    def note(self, ctx: Command, job: Job, before: int) -> int:
        """Note the part behind this one."""
        job.parts.append(before + 1)
        if job.failing == before + 1 and ctx.now < job.mended:
            raise ValueError("meant")
        return before + 1
