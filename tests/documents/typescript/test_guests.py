"""Tests for guests in a TypeScript document and its test kit."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from cluster.foundation.guests import guest_named
from tests.documents.typescript.project import needs_node, project, with_packages

DOCUMENT = """import { anyone, document, maybe, principal } from "moot-client/document";

export const room = document({
  guests: true,
  gate: (doc, who) => doc.host === null || doc.host === who,
  state: { host: maybe(principal) },
  visible: { host: anyone },
});
export const open = room.construct({ run(doc) { doc.host = null; } });
export const take = room.message({ run(doc, ctx) { doc.host = ctx.sender; } });
export const carryOver = room.adopt({ run(doc, ctx, guest) { if (doc.host === guest) doc.host = ctx.sender; } });
"""
SCRIPT = """import { simulate } from "moot-client/test";

setTimeout(() => process.exit(1), 90_000);
const room = await simulate(), guest = room.guest("ann"), ann = room.visitor("ann@acme");
await guest.send("take");
await ann.adoptGuest(room.guest("bob")).catch((error) => console.log(error.reason));
console.log((await guest.view()).host);
await ann.adoptGuest(guest);
console.log((await ann.view()).host);
process.exit(0);
"""


@needs_node
def test_a_user_adopts_a_guest(tmp_path: Path) -> None:
    made, moot = project(with_packages(tmp_path), "room", DOCUMENT), tmp_path / "moot"
    (made / "script.js").write_text(SCRIPT)
    moot.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m cluster "$@"\n')
    moot.chmod(0o755)
    environment = os.environ | {"MOOT": str(moot), "PYTHONPATH": str(Path(__file__).parents[3])}
    done = subprocess.run(["node", "script.js"], cwd=made, env=environment, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["PERMISSION_DENIED", guest_named("ann"), "ann@acme"], done.stderr
