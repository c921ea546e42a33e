"""Tests for the identify handler of a TypeScript document, and for its test kit."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

from tests.documents.typescript.project import needs_node, project, with_packages

DOCUMENT = """import { anyone, document, principal, set, str } from "moot-client/document";

export const team = document({
  gate: (doc, who) => doc.members.has(who),
  state: { members: set(principal), seen: str.default("") },
  visible: { seen: anyone },
});
export const identified = team.identify({
  run(doc, ctx, user) {
    if (user.email !== "ann@example.com") throw new Error("not invited");
    doc.members.add(ctx.sender);
    doc.seen += `${user.groups.join("+")}/${user.expires.getTime() - user.issued.getTime()}`;
  },
});
"""
SCRIPT = """import { simulate } from "moot-client/test";

setTimeout(() => process.exit(1), 90_000);
const team = await simulate(), ann = team.visitor("ann@acme");
const claims = { email: "ann@example.com", groups: ["leads", "desk"], expires: new Date(+(await team.now()) + 5000) };
await ann.identify().catch((error) => console.log(error.reason));
await ann.identify(claims);
await ann.identify(claims);
console.log((await ann.view()).seen, await team.replay());
process.exit(0);
"""


@needs_node
def test_a_user_joins_with_verified_claims(tmp_path: Path) -> None:
    made, moot = project(with_packages(tmp_path), "team", DOCUMENT), tmp_path / "moot"
    (made / "script.js").write_text(SCRIPT)
    moot.write_text(f'#!/bin/sh\nexec "{sys.executable}" -m cluster "$@"\n')
    moot.chmod(0o755)
    environment = os.environ | {"MOOT": str(moot), "PYTHONPATH": str(Path(__file__).parents[3])}
    done = subprocess.run(["node", "script.js"], cwd=made, env=environment, capture_output=True, text=True, timeout=120)
    assert done.stdout.split() == ["PERMISSION_DENIED", "desk+leads/5000", "true"], done.stderr
