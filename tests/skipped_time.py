"""Runs a coroutine that performs no I/O on a clock that skips to the next timer, so that its sleeps take no time."""

import asyncio
import selectors


class _SkippingSelector(selectors.DefaultSelector):
    """A selector that advances its clock instead of waiting."""

    now_s = 1_000.0

    def select(self, timeout=None):
        assert timeout is not None, "every task waits, and no timer is set"
        self.now_s += timeout
        return []


class _SkippingLoop(asyncio.SelectorEventLoop):
    def __init__(self):
        self._clock = _SkippingSelector()
        super().__init__(self._clock)

    def time(self):
        return self._clock.now_s


def run(coroutine):
    """Like `asyncio.run`."""
    with asyncio.Runner(loop_factory=_SkippingLoop) as runner:
        return runner.run(coroutine)


def run_for(seconds, coroutine):
    """Run a coroutine that ends only by raising an error, and cancel it after this time."""

    async def limited():
        task = asyncio.ensure_future(coroutine)
        await asyncio.wait([task], timeout=seconds)
        if task.done():
            raise task.exception() or AssertionError("the coroutine has returned")

    run(limited())


def elapsed_s():
    """Return the time since the running loop began."""
    return asyncio.get_running_loop().time() - _SkippingSelector.now_s
