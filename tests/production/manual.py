"""Looks up the manual's commands, so that the test runs what the pages say."""

import re

from tests.manual.pages import ROOT, blocks

DEPLOYING = "deploy/README.md"
BACKUP = "docs/backup.md"
METRICS = "docs/metrics.md"
OPERATIONS = "docs/operations.md"
ORGANIZATIONS = "docs/authoring/organizations.md"
RESTORE = "docs/restore.md"
SECURITY = "docs/security.md"
WORKERS = "docs/workers.md"


def block(page: str, text: str) -> tuple[str, ...]:
    """The lines of a page's first code block that contains the text."""
    found = [each.lines for each in blocks(ROOT / page) if text in each.text]
    assert found, f"{page} has no code block with `{text}`"
    return found[0]


def command(page: str, start: str) -> str:
    """A page's first command that begins with these words, in a code block or in a sentence."""
    found = re.search(rf"(?:^ *|`)({re.escape(start)}[^`#\n]*)", (ROOT / page).read_text(), re.MULTILINE)
    assert found, f"{page} has no command `{start}`"
    return found[1].strip()
