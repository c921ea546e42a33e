"""Tests of the supervisor of `moot worker --processes`."""

import subprocess
import sys

import pytest

pytestmark = pytest.mark.slow

SCRIPT = """
from pathlib import Path
from cluster.cli.project import worker_processes

def supervise(*lives):
    log = Path("log")
    log.write_text("")

    def work(number, started):
        has_started, code = lives[len(log.read_text())]
        log.write_text(log.read_text() + ".")
        if has_started:
            started()
        return code

    print(worker_processes.Supervisor(work, 1, None).run(until_stdin_closes=False), len(log.read_text()))

worker_processes.LOOK_S = worker_processes.AGAIN_S = 0.01
supervise((False, 1))
supervise((True, 1), (False, 3), (True, 0), (False, 2))
"""


def test_a_process_that_has_worked_is_replaced_until_its_configuration_is_invalid(tmp_path):
    done = subprocess.run([sys.executable, "-c", SCRIPT], cwd=tmp_path, capture_output=True, text=True, timeout=60)
    assert done.stdout.splitlines() == ["1 1", "2 4"], done.stderr
