"""A simulated reader of the manual, who runs its commands in a directory with the files that its pages provide."""

from __future__ import annotations

import os
import shlex
import signal
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cluster.tools.local.local_cluster import LocalCluster
from tests.cli.terminal import COMMANDS, Finished, called, environment, moot, until

OWN_PROCESS = {"up", "down", "kill", "pause", "restart"}
"""Commands that start and end nodes."""
TIMEOUT_S = 60


@dataclass(frozen=True)
class Following:
    """A command that runs until it receives Ctrl-C."""

    text: str
    child: Any
    output: Path

    def end(self) -> str:
        """Press Ctrl-C. Returns all that it has shown."""
        os.kill(self.child.pid, signal.SIGINT)
        until(self.child.poll, lambda code: code is not None, TIMEOUT_S)
        shown = self.output.read_text()
        assert "Traceback" not in shown, shown
        return shown


class Reader:
    """A simulated reader who runs the manual's commands.

    folder: the current working directory.
    local: the cluster that commands find; None if the reader is on another machine, where a saved context names one.
    places: maps strings in the manual, such as an address, to their substitutes in the test.
    """

    def __init__(self, folder: Path, local: LocalCluster, places: dict[str, str]) -> None:
        self.folder = folder
        self.local: LocalCluster | None = local
        self.places = places
        self.following: list[Following] = []
        folder.mkdir(exist_ok=True)
        self._own = folder.with_name(f"{folder.name}-own")
        (self._own / "bin").mkdir(parents=True)
        program = self._own / "bin" / "moot"
        program.write_text(f'#!/bin/sh\nexec {sys.executable} -P -m cluster "$@"\n')
        program.chmod(0o755)

    def type(self, text: str) -> Finished:
        """Run a command to its end, as it is printed but for the places."""
        text = self.here(text)
        words = _words(text)
        if words is None:
            return self._in_shell(text)
        if words[0] == "cd":
            self.folder = self.folder / words[1]
            return Finished(0, "", "")
        run = moot if words[1] in OWN_PROCESS else called
        return run(*words[1:], cwd=self.folder, **self._variables())

    def _in_shell(self, text: str) -> Finished:
        done = subprocess.run(
            ["bash", "-c", text],
            cwd=self.folder,
            env=environment(**self._variables()),
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        return Finished(done.returncode, done.stdout, done.stderr)

    def follow(self, text: str, begun: str) -> Following:
        """Start a command that goes on until Ctrl-C. Returns when it has shown a text."""
        words = shlex.split(self.here(text), comments=True)
        if words[:2] == ["moot", "dev"] and "--port" not in words:
            words += ["--port", "0"]  # another program may have the usual one
        output = self._own / f"output-{len(self.following)}"
        with output.open("w") as file, open(os.devnull) as nothing:
            if words[0] == "moot":
                numbers = nothing.fileno(), file.fileno(), file.fileno()
                child: Any = COMMANDS.start(words[1:], self.folder, environment(**self._variables()), *numbers)
            else:
                child = subprocess.Popen(words, cwd=self.folder, stdin=nothing, stdout=file, stderr=subprocess.DEVNULL)
        self.following.append(Following(text, child, output))
        until(lambda: begun in output.read_text() or child.poll() is not None, timeout_s=TIMEOUT_S)
        assert begun in output.read_text(), output.read_text()
        return self.following[-1]

    def here(self, text: str) -> str:
        """A text of the manual with the places that stand for it here."""
        for printed, here in self.places.items():
            text = text.replace(printed, here)
        return text

    def _variables(self) -> dict[str, str]:
        path = os.pathsep.join((str(self._own / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]))
        found = {"PATH": path, "XDG_CONFIG_HOME": str(self._own), "PYTEST_ADDOPTS": "-p cluster.pytest_plugin"}
        return found if self.local is None else {**found, "MOOT_CLUSTER": str(self.local.folder)}

    def have_running(self, *, dead: tuple[str, ...] = (), expected: str = "healthy") -> None:
        """Let all nodes of the cluster run but these, and wait until `moot status` knows it, and tells this too."""
        assert self.local is not None
        self.local.refresh()
        for node in self.local.nodes:
            runs = self.local.process(node) is not None
            if runs == (node.node_id in dead):
                assert self.type(f"moot {'kill' if runs else 'restart'} {node.node_id}").code == 0

        def status() -> str:
            found = self.type("moot status --json").json
            return " ".join([found["state"], *(finding["text"] for finding in found.get("findings", ()))])

        until(status, lambda text: all(each in text for each in (expected, *(f"{name} is dead" for name in dead))), TIMEOUT_S)
        for name in dead:  # the other nodes find out for themselves
            why = f"moot nodes --why {name} --json"
            until(lambda why=why: self.type(why).json, lambda found: {each["state"] for each in found["opinions"]} == {"dead"})


def _words(text: str) -> list[str] | None:
    """The words of a command that needs no shell; None for others."""
    reading = shlex.shlex(text, posix=True, punctuation_chars=True)
    reading.whitespace_split = True
    words = list(reading)
    return words if words[0] in ("moot", "cd") and not any(set(word) <= set("();<>|&") for word in words if word) else None
