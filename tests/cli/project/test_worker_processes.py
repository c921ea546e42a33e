"""Tests which processes of `moot worker` are replaced, with a simulated operating system."""

from __future__ import annotations

import os
import signal
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cluster.cli.project import worker_processes
from cluster.cli.project.worker_processes import Supervisor
from cluster.foundation.command_errors import Exit

PAUSES = 8
KILLED = -signal.SIGKILL


class Machine:
    """Runs a supervisor of one process, and sends it SIGTERM after some pauses.

    lives: for each successive process, whether it starts to work, and its exit code. Later ones run until they are stopped.
    edited: a watched file, which changes during the first pause.
    """

    def __init__(self, monkeypatch, lives, edited=None):
        self.forks = 0
        self._lives = list(lives)
        self._edited = edited
        self._codes = {}
        self._handlers = {}
        self._pauses = 0
        self._in_child = False
        self.supervisor = Supervisor(self._work, 1, edited)
        system = Mock(fork=self._fork, waitpid=self._wait, _exit=self._exit, waitstatus_to_exitcode=int)
        signals = Mock(signal=self._handlers.setdefault, SIGTERM=signal.SIGTERM)
        monkeypatch.setattr(worker_processes, "os", system)
        monkeypatch.setattr(worker_processes, "signal", signals)
        monkeypatch.setattr(worker_processes, "time", SimpleNamespace(sleep=self._sleep))

    def _fork(self):
        """Return twice, like the real one: first in the child, which runs to its end, and then in the parent."""
        if self._in_child:
            return 0
        self.forks += 1
        self._in_child = True
        self.supervisor._start(0)
        self._in_child = False
        return self.forks

    def _work(self, number, started):
        starts, code = self._lives.pop(0) if self._lives else (True, None)
        if starts:
            started()
        return code

    def _exit(self, code):
        self._codes[self.forks] = code

    def _wait(self, pid, options):
        return (0, 0) if self._codes[pid] is None else (pid, self._codes[pid])

    def _sleep(self, seconds):
        self._pauses += 1
        if self._edited:
            os.utime(self._edited, (1, 1))
        if self._pauses == PAUSES:
            self._handlers[signal.SIGTERM]()


@pytest.mark.parametrize(
    ("lives", "replaced", "code"),
    [
        ([(True, 1)], [1], 0),
        ([(False, KILLED)], [KILLED], 0),
        ([(True, 1), (False, 3)], [1, 3], 0),
        ([(False, 3)], [], 3),
        ([(True, Exit.USAGE)], [], Exit.USAGE),
    ],
)
def test_a_process_is_replaced_unless_it_never_worked_or_is_misconfigured(monkeypatch, capsys, lives, replaced, code):
    machine = Machine(monkeypatch, lives)
    assert machine.supervisor.run(until_stdin_closes=False) == code
    assert machine.forks == 1 + len(replaced)
    assert capsys.readouterr().err.splitlines() == [
        f"a worker process ended with exit code {each}, and is restarted" for each in replaced
    ]


def test_edited_code_that_fails_to_start_waits_for_the_next_edit(monkeypatch, tmp_path):
    file = tmp_path / "workers.py"
    file.write_text("")
    machine = Machine(monkeypatch, [(True, None), (False, 1)], file)
    assert machine.supervisor.run(until_stdin_closes=False) == 0
    assert machine.forks == 2
