"""The translators of a gateway, one for each version of a space, and the threads in which they work."""

from __future__ import annotations

import asyncio
import weakref
from functools import lru_cache, partial
from typing import Final

from google.protobuf.wrappers_pb2 import StringValue

from cluster.errors import CodeMissing, TooLarge
from cluster.foundation.frozen_heap import retire
from cluster.foundation.http2.server.call import Call
from cluster.router.calls import decode_message
from cluster.router.grpc.typed.thread import FairThread
from cluster.router.grpc.typed.translator import Translator
from cluster.router.limits import Limits
from cluster.shard.model.code.program_cache import ProgramCache
from cluster.shard.model.metadata_cache import MetadataCache

INLINE_BYTES_MAX: Final = 16 * 1024
"""Larger values are translated in a thread, so that the node keeps serving."""
SPARSE_BYTES_MAX: Final = 128 * 1024
SPARSE_VALUES_MAX: Final = 4096
"""JSON within both limits takes about as long as INLINE_BYTES_MAX of small numbers, so it needs no thread either."""
VIEW_BYTES_MAX: Final = 1024 * 1024
"""Decoding JSON cannot be interrupted, so larger views need a window or DocumentService."""
TRANSLATORS_MAX: Final = 256
CODE_POLL_MS: Final = 50
_NOT_PUNCTUATION: Final = bytes(range(256)).translate(None, b",[{")


class Translators:
    """A cache of translators. small, large: two threads, so that a small value never waits for a large one."""

    def __init__(self, metadata: MetadataCache, programs: ProgramCache, limits: Limits) -> None:
        self._metadata = metadata
        self._limits = limits
        self._cached = lru_cache(TRANSLATORS_MAX)(partial(_build_translator, programs))
        self.small = FairThread()
        self.large = FairThread()

    def close(self) -> None:
        """End the threads, once all calls have ended."""
        self.small.close()
        self.large.close()
        self._cached.cache_clear()

    def find(self, space: str, request: bytes = b"") -> Translator:
        """Return the translator for the document of a request, or else for the newest code.

        Raises UnknownSpace or CodeMissing.
        """
        deployed = self._metadata.space(space)
        code, *older = deployed.served_codes
        if older and (key := key_of(request)):
            code = deployed.code_for(key)
        return self._cached(space, code)

    async def load(self, space: str, call: Call, request: bytes = b"") -> Translator:
        """Like `find`, but wait for missing code until the call's deadline is near."""
        waited_ms = 0
        while True:
            try:
                return self.find(space, request)
            except CodeMissing:
                left_ms = call.remaining_ms
                if left_ms is None:
                    left_ms = self._limits.unary_timeout_ms - waited_ms
                if left_ms < 2 * CODE_POLL_MS:  # the error must arrive before the caller's own timeout
                    raise
            await asyncio.sleep(CODE_POLL_MS / 1000)
            waited_ms += CODE_POLL_MS


def _build_translator(programs: ProgramCache, space: str, code_hash: bytes) -> Translator:
    translator = Translator(programs.schema(code_hash), space)
    weakref.finalize(translator, retire, [translator.api, *translator.classes.values()], objects_max=20_000)  # they form cycles
    return translator


def key_of(request: bytes) -> str:
    """The document's key, which is field 1 of every request that has one, whatever the code."""
    return decode_message(StringValue, request).value


def is_quick(json: bytes) -> bool:
    """Whether JSON may be translated on the event loop. Its punctuation bounds the number of its values."""
    if len(json) <= INLINE_BYTES_MAX:
        return True
    return len(json) <= SPARSE_BYTES_MAX and len(json.translate(None, _NOT_PUNCTUATION)) <= SPARSE_VALUES_MAX


def check_view(size: int) -> None:
    """Raise TooLarge if a view of this many bytes cannot be translated."""
    if size > VIEW_BYTES_MAX:
        raise TooLarge(
            f"the view has {size} bytes: give its table a window, ask for a smaller page, or use DocumentService",
            limit="typed_view_bytes_max",
        )
