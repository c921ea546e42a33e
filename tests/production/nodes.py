"""The operator's procedures for the members and the router."""

import shutil

from tests.cli.terminal import until
from tests.manual.pages import ROOT
from tests.production.machines import BALANCER, MEMBERS, PATIENCE_S, Machine
from tests.production.manual import BACKUP, DEPLOYING, OPERATIONS, RESTORE, block, command

READY = "this node is ready"
CLOSED = "does not admit users yet"
TEST_SETTINGS = """
disk_free_bytes_min = 0
placement_warm_up_ms = 2000
placement_balance_after_ms = 2000
"""
SITE_CERTIFICATE = f"""
client_names = ["{BALANCER}"]
client_certificate = "/etc/moot/{BALANCER}.pem"
client_key = "/etc/moot/{BALANCER}.key"
"""
WITH_KEY = "--key-file /etc/moot/archive.key"


class Nodes:
    """Three members and a router, behind HAProxy.

    console: the member on which the operator types commands.
    """

    def __init__(self, machines: dict[str, Machine]) -> None:
        self.members = [machines[name] for name in MEMBERS]
        self.first = self.console = self.members[0]
        self.router, self._balancer = machines["r1"], machines[BALANCER]
        *self._initialization, self._first_start = block(DEPLOYING, "moot node start --node-id n1")

    def operate(self, line: str) -> str:
        """Run a `moot` command with the rights of the console's data directory."""
        arguments = line.removeprefix("moot ").removeprefix("--node-data n1 ")
        return self.console.run(f"moot --node-data {self.console.name} {arguments}")

    def await_health(self) -> None:
        self.operate(command(DEPLOYING, "moot --node-data n1 status --wait-healthy"))

    def create(self) -> None:
        for member in self.members:
            _configure(member, TEST_SETTINGS)
        for line in self._initialization:
            self.first.run(line)
        self._start_members()

    def add_certificate_and_backup(self) -> None:
        """Change the members' settings in a rolling restart."""
        (self.first.shared / "archive").mkdir()
        self.first.run(f"cd /etc/moot && {command(BACKUP, '(umask 077;')}")
        for member in self.members:
            _configure(member, TEST_SETTINGS + SITE_CERTIFICATE + "\n".join(block(BACKUP, "archive_key_file")))
            maintenance = command(OPERATIONS, "moot node maintenance n3").replace("n3", member.name)
            self.operate(maintenance)
            member.restart()
            member.await_log(READY)
            self.operate(f"{maintenance} --end")
            self.await_health()

    def add_router_and_balancer(self) -> None:
        _configure(self.router, SITE_CERTIFICATE)
        self._start_router()

        lines = (ROOT / "deploy/haproxy.cfg").read_text().splitlines(keepends=True)
        absent_router = "10.0.0.8"
        (self._balancer.folder / "haproxy.cfg").write_text("".join(line for line in lines if absent_router not in line))
        self._balancer.start("haproxy -f haproxy.cfg")

    def lose_first_disk(self) -> None:
        self.first.crash()
        shutil.rmtree(self.first.folder / "n1")
        (self.first.folder / "n1").mkdir()
        self.console = self.members[1]

    def check_first_cannot_restart(self) -> None:
        self.first.start()
        until(self.first.log, lambda log: READY in log or not self.first.running, PATIENCE_S)
        assert READY not in self.first.log(), "on an empty disk, its start command created a second cluster, which is ready"

    def replace_first(self) -> None:
        """Run a node with a new name at the first node's address, and remove the old name."""
        self.first.crash()
        self._invite(self.first, "n4")
        for line in block(OPERATIONS, "moot node decommission n1"):
            self.operate(line)
        self.await_health()

    def verify_backup(self) -> None:
        self.console.run(command(BACKUP, "moot backup verify"))

    def lose_all_disks(self) -> None:
        shutil.copy(self.console.folder / self.console.name / "secrets" / "cluster.json", self.first.folder)
        for member in self.members:
            member.crash()
        for member in self.members:
            for directory in member.folder.glob("n?"):
                shutil.rmtree(directory)

    def restore_directory(self) -> None:
        self.console = self.first
        restore = command(RESTORE, "moot backup restore")
        for line in (command(RESTORE, "moot backup list"), f"{restore} --dry-run", restore):
            self.first.run(f"{line} {WITH_KEY}")

    def start_restored(self) -> None:
        self._start_members(CLOSED)
        self.router.restart()
        self.router.await_log(CLOSED)
        self.operate(command(RESTORE, "moot backup release"))
        for machine in (*self.members, self.router):
            machine.await_log(READY)

    def _start_members(self, logged: str = READY) -> None:
        self.first.start(self._first_start)
        self.first.await_log(logged)
        for member in self.members[1:]:
            self._invite(member, member.name, logged)
        self.await_health()

    def _invite(self, machine: Machine, name: str, logged: str = READY) -> None:
        printed = self.operate(command(DEPLOYING, "moot --node-data n1 node invite"))
        blanks = {"NAME": name, "DIR": name, "ADDRESS": machine.address}
        machine.start(" ".join(blanks.get(word, word) for word in printed.split()))
        machine.await_log(logged)

    def _start_router(self) -> None:
        self.first.run(command(RESTORE, "moot secrets router"))
        self.first.send("router.secrets", self.router)
        self.router.start(command(OPERATIONS, "moot node start --role gateway"))
        self.router.await_log(READY)


def _configure(machine: Machine, settings: str) -> None:
    (machine.folder / "moot.toml").write_text(machine.localize(settings))
    machine.environment["MOOT_CONFIG"] = "moot.toml"
