"""The manual's formula for a node's disk."""

from pathlib import Path

from cluster.node.sizing import disk_bytes_max

MANUAL = Path(__file__).parents[2] / "docs" / "sizes.md"


def test_the_manual_states_the_formula():
    def size(state=0, history=0, files=0):
        return disk_bytes_max(state_bytes=state, history_bytes=history, file_bytes=files)

    base = size()
    state, history, files = size(state=1) - base, size(history=1) - base, size(files=1) - base
    assert history == files
    assert f"\n{base / (1 << 30):g} GiB + {state} × state + {history} × (history + files)\n" in MANUAL.read_text()  # noqa: RUF001
