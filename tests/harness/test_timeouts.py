"""Tests that a hanging test fails alone, wherever it hangs, and leaves no process behind."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

import psutil
import pytest

from tests.harness.nested import Project

pytestmark = pytest.mark.slow

PRELUDE = """
import asyncio, ctypes, itertools, os, signal, socket, subprocess, sys, threading
from pathlib import Path
import psutil, pytest
from hypothesis import given, strategies
from chaos.determinism.guard import sealed

short = pytest.mark.timeout(1)

def hang():
    threading.Event().wait()

def start_child(name):
    child = subprocess.Popen([sys.executable, "-c", "import signal; signal.pause()"], start_new_session=True)
    Path(name).write_text(str(child.pid))
    return child
"""

INTERRUPTIBLE = """
@short
def test_sync():
    hang()

@short
def test_loop_whose_last_instruction_has_no_line():
    for number in itertools.count():
        if number < 0:
            number = 0

@short
async def test_async():
    await asyncio.Event().wait()

@short
async def test_callback_of_the_event_loop():
    asyncio.get_running_loop().call_soon(hang)
    await asyncio.Event().wait()

@short
def test_swallowed():
    try:
        hang()
    except BaseException:
        pass

@short
def test_sealed():
    with sealed():
        hang()

@short
@given(strategies.integers())
def test_property(number):
    hang()

@pytest.fixture
def hangs_in_setup():
    hang()

@short
def test_setup(hangs_in_setup):
    pass

@pytest.fixture
def hangs_in_teardown():
    yield
    hang()

@short
def test_teardown_after_a_failure(hangs_in_teardown):
    assert False

@pytest.fixture(scope="module")
def shared_child():
    with start_child("shared.pid") as child:
        yield child
        child.kill()

def test_ok_before(shared_child):
    assert shared_child.poll() is None

@pytest.mark.timeout(5)
def test_abandons_a_child_and_a_socket(shared_child):
    cycle = [start_child("child.pid"), socket.socket()]
    cycle.append(cycle)
    hang()

def test_ok_after(shared_child):
    import gc
    gc.collect()
    assert shared_child.poll() is None
    pid = int(Path("child.pid").read_text())
    psutil.wait_procs([process for process in psutil.Process().children() if process.pid == pid])
"""

FATAL = """
def test_ok_first():
    pass

@pytest.mark.timeout(2)
def test_hangs_in_c():
    child = start_child("child.pid")
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
    while True:
        ctypes.PyDLL(None).sleep(1000)  # PyDLL keeps the GIL

def test_ok_between():
    from cluster.tools.local import ports
    assert ports.SEARCH_PORTS

def test_crashes():
    os._exit(1)

def test_ok_last():
    pass
"""

SLOW_REPORT = """
import signal, pytest

@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(call):
    if call.when == "call":
        signal.raise_signal(signal.SIGALRM)
    return (yield)
"""


def failed(project: Project) -> dict[str, str]:
    return {name: text for name, text in project.results().items() if text}


def wait_for_exit(pid_file: Path) -> None:
    """Return when a process is dead. Its new parent may never reap it."""
    with suppress(psutil.NoSuchProcess):
        process = psutil.Process(int(pid_file.read_text()))
        while process.status() != psutil.STATUS_ZOMBIE:
            psutil.wait_procs([process], timeout=0.05)


@pytest.mark.extended
def test_an_interrupted_test_fails_alone_and_shows_where_it_hung(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("test_hangs.py", PRELUDE + INTERRUPTIBLE)
    done = project.pytest()
    assert done.returncode == pytest.ExitCode.TESTS_FAILED, done.stdout
    failures = failed(project)
    assert project.results().keys() - failures.keys() == {"test_ok_before", "test_ok_after"}, done.stdout
    assert len(failures) == INTERRUPTIBLE.count("def test_") - 2
    assert [name for name, text in failures.items() if "Timeout: still running after" not in text] == []
    assert "in test_abandons_a_child_and_a_socket" in failures["test_abandons_a_child_and_a_socket"]


def test_a_timeout_does_not_interrupt_pytest_itself(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("reporting/conftest.py", SLOW_REPORT)
    project.write("reporting/test_two.py", "def test_one(): pass\ndef test_two(): pass")
    done = project.pytest()
    assert done.returncode == pytest.ExitCode.OK, done.stdout
    assert project.results() == {"test_one": "", "test_two": ""}


@pytest.mark.extended
def test_a_new_worker_continues_after_a_test_that_cannot_be_interrupted(tmp_path: Path) -> None:
    project = Project(tmp_path)
    project.write("test_fatal.py", PRELUDE + FATAL)
    project.write("test_other.py", "def test_ok_elsewhere(): pass")
    done = project.pytest("--numprocesses=1", "--dist=loadfile")
    assert "2 failed, 4 passed" in done.stdout
    assert failed(project).keys() == {"test_hangs_in_c", "test_crashes"}
    assert "in test_hangs_in_c" in done.stdout, "the watchdog prints the stack"
    wait_for_exit(tmp_path / "child.pid")
