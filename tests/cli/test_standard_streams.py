"""Tests for commands whose standard streams have a limited encoding, cannot be written, or are missing."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.foundation.command_errors import Exit
from tests.cli.terminal import environment

pytestmark = pytest.mark.slow

PREPARED = "import json, socket, sys; from cluster.cli import standard_streams; standard_streams.prepare(); "


def ran(code: str, **more: object) -> subprocess.CompletedProcess[bytes]:
    return subprocess.run([sys.executable, "-c", PREPARED + code], stdout=subprocess.PIPE, timeout=60, **more)


@pytest.mark.parametrize("encoding", ["latin-1", "ascii", "utf-8"])
def test_json_is_the_same_value_in_every_encoding(encoding: str) -> None:
    value = {"text": "Grüße 你好 😀"}
    shown = ran(f"print(json.dumps({value!r}, ensure_ascii=False))", env={**os.environ, "PYTHONIOENCODING": encoding})
    assert json.loads(shown.stdout.decode(encoding)) == value


@pytest.mark.parametrize(("encoding", "shown"), [("latin-1", "*"), ("utf-8", "●")])
def test_symbols_match_the_output_encoding(encoding: str, shown: str) -> None:
    told = ran("from cluster.cli.output import say, sign; say(sign('●', '*'))", env=environment(PYTHONIOENCODING=encoding))
    assert told.stdout.decode(encoding) == f"{shown}\n"


def test_printed_lines_reach_a_pipe_at_once() -> None:
    assert ran("import os; print('charging'); os._exit(0)", env=environment(PYTHONUNBUFFERED="")).stdout == b"charging\n"


def test_sockets_do_not_reuse_closed_standard_descriptors() -> None:
    code = PREPARED + "sys.stderr.write('unseen'); print(socket.socket().fileno() > 2, sys.stdin.read() == '')"
    shown = subprocess.run(["sh", "-c", 'exec "$0" -c "$1" <&- 2>&-', sys.executable, code], stdout=subprocess.PIPE, timeout=60)
    assert (shown.returncode, shown.stdout) == (0, b"True True\n")


def shown_configuration(folder: Path, stdout: int, *more: str) -> subprocess.CompletedProcess[str]:
    (folder / "here.toml").write_text('node_id = "n7"\ndata_dir = "data"\n')
    command = [sys.executable, "-m", "cluster", "config", "show", "--config", "here.toml", *more]
    return subprocess.run(command, cwd=folder, env=environment(), stdout=stdout, stderr=subprocess.PIPE, text=True)


@pytest.mark.skipif(not os.path.exists("/dev/full"), reason="only Linux has a file that is always full")
@pytest.mark.parametrize("more", [[], ["--json"]])
def test_a_full_disk_is_named_without_a_traceback(tmp_path: Path, more: list[str]) -> None:
    with open("/dev/full", "w") as full:
        shown = shown_configuration(tmp_path, full.fileno(), *more)
    assert shown.returncode == Exit.USAGE
    assert shown.stderr.startswith("error: No space left on device")
    assert "Traceback" not in shown.stderr


@pytest.mark.parametrize("more", [[], ["--json"]])
def test_a_closed_pipe_is_not_a_failure(tmp_path: Path, more: list[str]) -> None:
    """As in `moot up --detach | head -1`."""
    theirs, ours = os.pipe()
    os.close(theirs)
    shown = shown_configuration(tmp_path, ours, *more)
    os.close(ours)
    assert (shown.returncode, shown.stderr) == (Exit.DONE, "")


def test_commands_run_with_assertions_and_docstrings(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "cluster", "down", "--help"]
    shown = subprocess.run(command, cwd=tmp_path, env=environment(PYTHONOPTIMIZE="2"), stdout=subprocess.PIPE, text=True)
    assert "Stop all nodes of the local cluster." in shown.stdout


HUNG_UP = """
import os, signal
ours, theirs = os.openpty()
result = os.dup(1)
os.dup2(theirs, 1)
signal.signal(signal.SIGHUP, signal.{before})
signal.signal(signal.SIGTERM, lambda *_: (print('stopping', flush=True), os.write(result, b'stopped ')))
standard_streams.end_with_terminal()
os.close(ours)
signal.raise_signal(signal.SIGHUP)
signal.raise_signal(signal.SIGHUP)
os.write(result, b'ended')
"""


@pytest.mark.parametrize(("before", "told"), [("SIG_DFL", b"stopped ended"), ("SIG_IGN", b"ended")], ids=["shell", "nohup"])
def test_a_terminal_hangup_requests_shutdown_once(before: str, told: bytes) -> None:
    assert ran(f"exec({HUNG_UP.format(before=before)!r})").stdout == told


@pytest.mark.parametrize(("terminal", "told"), [(None, b"goes on"), (0, b""), (2, b"")], ids=["service", "stdin", "stderr"])
def test_sighup_stops_a_service_only_if_it_runs_in_a_terminal(terminal: int | None, told: bytes) -> None:
    code = f"""
import os, signal
signal.signal(signal.SIGHUP, signal.SIG_DFL)
if {terminal} is not None:
    os.dup2(os.openpty()[1], {terminal})
standard_streams.end_with_terminal()
standard_streams.outlive_hangups()
signal.raise_signal(signal.SIGHUP)
os.write(1, b'goes on')
"""
    assert ran(f"exec({code!r})", stdin=subprocess.DEVNULL, stderr=subprocess.DEVNULL).stdout == told


QUEUED = "from cluster.node.monitoring import queued_output; queued_output.install(); queued_output.FLUSH_S = {}; "


@pytest.mark.parametrize("reader", ["stalled", "gone"])
def test_a_service_works_and_exits_even_if_its_log_is_not_read(reader: str) -> None:
    theirs, ours = os.pipe()
    if reader == "gone":
        os.close(theirs)
    work = "[print('x' * 999, file=sys.stderr) for _ in range(3000)]; import os; os.write(1, b'on')"
    shown = ran(QUEUED.format(0.1) + work, stderr=ours, env=environment())
    os.close(ours)
    if reader == "stalled":
        os.close(theirs)
    assert (shown.returncode, shown.stdout) == (0, b"on")


def test_the_last_lines_of_a_service_and_of_its_forks_are_written() -> None:
    work = "import os; os.wait() if os.fork() else (print('fork'), os._exit(0)); [print(line) for line in range(9999)]"
    assert ran(QUEUED.format(60) + work).stdout.decode().split() == ["fork", *map(str, range(9999))]


def test_lines_keep_their_order_if_both_streams_have_one_destination() -> None:
    work = "[print(line, file=(sys.stdout, sys.stderr)[line % 2]) for line in range(9999)]"
    assert ran(QUEUED.format(60) + work, stderr=subprocess.STDOUT).stdout.decode().split() == [*map(str, range(9999))]


def test_a_stalled_stream_does_not_delay_one_with_another_destination() -> None:
    work = "[print('x' * 999, file=sys.stderr) for _ in range(3000)]; print('on')"
    command = [sys.executable, "-c", PREPARED + QUEUED.format(60) + work]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as service:
        assert service.stdout.readline() == b"on\n"
