"""Looks up deployed code, commits deployments, and waits until the nodes know of them."""

from __future__ import annotations

import asyncio
import base64
from contextlib import suppress

from cluster.documents.deploy.bundle import FORMAT, format_of
from cluster.documents.runtime import Program
from cluster.errors import InvalidBundle, InvalidRequest, Unavailable
from cluster.node.admin.context import AdminContext, Row
from cluster.node.transport.peer_wire import PROTOCOL_VERSION_MAX
from cluster.shard.system.chunked_deploy import PART_BYTES_MAX, may_be_chunked
from cluster.shard.system.program import bundle_hash

WHOLE_BYTES_MAX = 1024 * 1024
"""The largest bundle that is deployed in a single command."""
KNOWN_WAIT_MS = 3_000
KNOWN_POLL_MS = 10


async def fetch_bundle(context: AdminContext, code_hash: bytes) -> bytes:
    """Return a bundle. Raises Unavailable while this node fetches the code, or InvalidRequest if it is unknown."""
    core = context.core
    bundle = core.code.bundles.get(code_hash)
    if bundle is not None:
        return bundle

    if not core.code.is_known(code_hash):
        await context.system_document.catch_up()  # the caller may have the hash from a node that is ahead
    if not core.code.is_known(code_hash):
        raise InvalidRequest(f"this node has no code {code_hash.hex()}")
    core.programs.missing.add(code_hash)  # the prefetch is slow, and does not notice corruption
    raise Unavailable(f"the bundle {code_hash.hex()[:12]} is not on this node yet", retry_after_ms=50)


async def admits_previous_release(context: AdminContext) -> bool:
    """Return whether nodes of the previous release may still join the cluster."""
    if context.core.metadata.current.protocol < PROTOCOL_VERSION_MAX:
        await context.system_document.catch_up()
    return context.core.metadata.current.protocol < PROTOCOL_VERSION_MAX


async def check_may_deploy(context: AdminContext, bundle: bytes) -> None:
    """Raise InvalidRequest for code in the current format while the cluster admits nodes that cannot run it."""
    if format_of(bundle) == FORMAT and await admits_previous_release(context):
        raise InvalidRequest(
            "the cluster can still be rolled back to the previous release, which cannot run new code; once all nodes are "
            "upgraded, run: moot node finish-upgrade"
        )


async def commit_deployment(context: AdminContext, message: Row, bundle: bytes) -> Row:
    """Commit a deployment. A large bundle is first logged in chunks. Raises like `check_may_deploy`."""
    await check_may_deploy(context, bundle)

    send = context.system_document.send
    if len(bundle) <= WHOLE_BYTES_MAX or not may_be_chunked(bundle):
        return await send("deploy", message | {"bundle": base64.b64encode(bundle).decode()})

    parts = [bundle[at : at + PART_BYTES_MAX] for at in range(0, len(bundle), PART_BYTES_MAX)]
    message = message | {"parts": [bundle_hash(part).hex() for part in parts]}
    if {bundle_hash(part) for part in parts} <= set(context.core.metadata.current.parts):
        with suppress(InvalidBundle):  # a new leader may have the metadata from a snapshot, but not the chunks
            return await send("deploy_parts", message)  # a retry after the leader was still compiling

    for part in parts:
        await send("part", {"space": message["space"], "part": base64.b64encode(part).decode()})
    return await send("deploy_parts", message)


async def programs_of(context: AdminContext, *codes: bytes) -> list[Program]:
    """Return deployed programs, compiling them first if necessary."""
    return await context.code.run_long(lambda: [context.core.programs.get(code) for code in codes])


async def wait_until_known(context: AdminContext, version: int, code: bytes = b"") -> None:
    """Wait until this node and all connected nodes have applied a metadata version.

    code: also wait until they have compiled this code. A leader needs both to upgrade a document on its next use. A restarted
    node compiles code only on demand.
    """
    await context.system_document.wait_for_version(version)

    core = context.core
    compilations = core.programs.compilations
    asked: set[str] = set()
    for _ in range(KNOWN_WAIT_MS // KNOWN_POLL_MS):
        behind = [node for node in core.connected if core.metadata_sync.versions.get(node, 0) < version]
        core.context.pacer.wanted.update(behind)  # heartbeats carry the versions
        if not behind and (not code or all(compilations.has(node, code) for node in (core.node, *core.connected))):
            return
        if code and core.context.pacer.enabled:  # only neighbors report without being asked
            for node in sorted(core.connected.difference(behind, asked)):
                asked.add(node)
                core.code.compilations.ask(node, code)
                context.loop.wake()
        await asyncio.sleep(KNOWN_POLL_MS / 1000)
