"""Runs the child processes of the Node.js tests."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def running(*command: str | Path, **options) -> Iterator[subprocess.Popen[str]]:
    pipe = subprocess.PIPE
    with subprocess.Popen(command, stdin=pipe, stdout=pipe, stderr=subprocess.STDOUT, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def succeeds(process: subprocess.Popen[str]) -> None:
    said, _ = process.communicate(timeout=90)
    assert process.returncode == 0, said
