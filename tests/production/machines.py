"""The site's machines: network namespaces with the manual's addresses, on which Moot is installed from its wheel."""

import os
import shutil
import signal
import subprocess
import sys
import sysconfig
from pathlib import Path

from tests.cli.terminal import until
from tests.end_to_end.hosts import NETWORK, Hosts

HERE = Path(__file__).parent
BALANCER, PROVIDER = "moot.example.com", "login.example.com"
MEMBERS = ("n1", "n2", "n3")
NUMBERS = {
    **{name: number for number, name in enumerate(MEMBERS, 1)},
    "r1": 9,
    **{
        name: number
        for number, name in enumerate((BALANCER, PROVIDER, "prometheus", "worker", "python", "nodejs", "laptop"), 20)
    },
}
TRUST_STORES = ("SSL_CERT_FILE", "CURL_CA_BUNDLE", "NODE_EXTRA_CA_CERTS")
"""The variables that make every machine trust the site's CA, as it would trust a public one."""
PATIENCE_S = 90


class Machine:
    """A host with its own folder, which runs shell commands and supervises one service.

    shared: the folder of the files that all machines have, such as those in /etc/moot.
    """

    def __init__(self, hosts: Hosts, name: str, shared: Path) -> None:
        self.name, self.shared, self._hosts = name, shared, hosts
        self.address = f"{NETWORK}.{NUMBERS[name]}"
        self.folder = shared / name
        self.folder.mkdir()
        self.environment = {
            "PATH": f"{shared / 'bin'}:{os.environ['PATH']}",
            "HOME": str(self.folder),
            "LANG": "C.UTF-8",
            **dict.fromkeys(TRUST_STORES, str(shared / "root.pem")),
        }
        self.service: subprocess.Popen
        self._service_line = ""
        self._log_start = 0

    def localize(self, text: str) -> str:
        """Replace the manual's paths with those of this machine."""
        own = {"s3://backups/moot": self.shared / "archive", "/etc/moot": self.shared, "/var/lib/moot": self.folder}
        for theirs, ours in own.items():
            text = text.replace(theirs, str(ours))
        return text

    def run(self, line: str) -> str:
        """Run a command, which must succeed, and return its output."""
        return self._hosts.run(self.name, ["sh", "-c", self.localize(line)], self.folder, self.environment)

    def send(self, file: str, to: "Machine") -> None:
        shutil.move(self.folder / file, to.folder / file)

    def start(self, line: str = "") -> None:
        """Start the service. Without a command line, repeat the previous one, as a supervisor does."""
        if self._service_line:
            self._log_start += len(self.log())
        self._service_line = line or self._service_line
        # The service replaces the shell, even at the end of a pipeline, so that it receives the signals.
        source, _, service = self.localize(self._service_line).rpartition(" | ")
        shell = ["bash", "-c", f"exec {service} < <({source or 'true'})"]
        self.service = self._hosts.start(self.name, shell, self.folder, self.environment)

    def stop(self) -> None:
        self.service.terminate()
        self.service.wait(PATIENCE_S)

    def restart(self) -> None:
        self.stop()
        self.start()

    def crash(self) -> None:
        if self.running:
            os.killpg(self.service.pid, signal.SIGKILL)
        self.service.wait()

    @property
    def running(self) -> bool:
        return self.service.poll() is None

    def log(self) -> str:
        """The service's output since its latest start."""
        return (self.folder / f"{self.name}.log").read_text()[self._log_start :]

    def check_running(self) -> None:
        assert self.running, f"the service on {self.name} has exited: {self.log()[-1000:]}"

    def await_log(self, text: str) -> None:
        until(self.log, lambda log: text in log or not self.running, PATIENCE_S)
        self.check_running()


def install(package: Path, shared: Path) -> None:
    """Install the commands `moot` and `python`, which see the unpacked wheel and its dependencies, but not the checkout."""
    path = f"{package}:{sysconfig.get_path('purelib')}"
    (shared / "bin").mkdir()
    subprocess.run([sys.executable, "-m", "venv", "--without-pip", shared / "venv"], check=True)
    for name, arguments in (("python", ""), ("moot", "-m moot")):
        script = shared / "bin" / name
        script.write_text(f'#!/bin/sh\nPYTHONPATH={path} exec {shared}/venv/bin/python {arguments} "$@"\n')
        script.chmod(0o755)
