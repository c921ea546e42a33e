"""A real Kubernetes control plane on loopback: etcd, the API server and the controller manager."""

import json
import os
import secrets
import shutil
import ssl
import subprocess
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from chaos.live.processes import until
from cluster.tools.local.ports import choose_ports
from tests.deploy.stateful_set import WITHIN_S
from tests.prerequisites import skip_outside_ci

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl")


class ControlPlane:
    """The processes of a control plane without machines.

    environment: the variables with which kubectl reaches it, and no other cluster.
    """

    def __init__(self, folder):
        if missing := [program for program in PROGRAMS if not shutil.which(program)]:
            skip_outside_ci(f"not installed: {', '.join(missing)}")
        self._folder = folder
        ((self._port, self._etcd_port, self._etcd_peer_port),) = choose_ports(1, 3)
        self._server = f"https://127.0.0.1:{self._port}"
        self._certificate = folder / "apiserver.crt"
        self._token = secrets.token_hex()
        self._processes = []
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "kubeconfig")}

    async def start(self):
        self._write_credentials()
        etcd = f"http://127.0.0.1:{self._etcd_port}"
        peer = f"http://127.0.0.1:{self._etcd_peer_port}"
        self._launch(
            "etcd",
            "--data-dir=etcd",
            f"--listen-client-urls={etcd}",
            f"--advertise-client-urls={etcd}",
            f"--listen-peer-urls={peer}",
            f"--initial-advertise-peer-urls={peer}",
            f"--initial-cluster=default={peer}",
        )
        self._launch(
            "kube-apiserver",
            f"--etcd-servers={etcd}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={self._port}",
            "--endpoint-reconciler-type=none",
            "--cert-dir=.",
            "--token-auth-file=tokens.csv",
            "--service-account-issuer=test",
            "--service-account-key-file=accounts.key",
            "--service-account-signing-key-file=accounts.key",
            "--service-cluster-ip-range=10.0.0.0/24",
            "--disable-admission-plugins=ServiceAccount",
        )
        await until(self._is_serving, "the API server serves", WITHIN_S)
        self._launch(
            "kube-controller-manager",
            "--kubeconfig=kubeconfig",
            "--controllers=statefulset,disruption",
            "--leader-elect=false",
            "--secure-port=0",
        )

    def close(self):
        for process in reversed(self._processes):
            process.kill()
            process.wait()

    def request(self, method, path, body=None):
        """Call the API. A PATCH is a JSON merge patch. Raises OSError."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": kind}
        data = None if body is None else json.dumps(body).encode()
        opener = build_opener(ProxyHandler({}), HTTPSHandler(context=ssl.create_default_context(cafile=self._certificate)))
        with opener.open(Request(self._server + path, data, headers, method=method), timeout=WITHIN_S) as response:
            return json.load(response)

    def kubectl(self, *arguments, stdin=""):
        command = ["kubectl", *arguments]
        done = subprocess.run(command, input=stdin, env=self.environment, capture_output=True, text=True, timeout=WITHIN_S)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def _write_credentials(self):
        key = ec.generate_private_key(ec.SECP256R1())
        pem = key.private_bytes(Encoding.PEM, PrivateFormat.TraditionalOpenSSL, NoEncryption())
        (self._folder / "accounts.key").write_bytes(pem)
        (self._folder / "tokens.csv").write_text(f"{self._token},admin,admin,system:masters\n")
        cluster = {"server": self._server, "certificate-authority": str(self._certificate)}
        config = {
            "clusters": [{"name": "test", "cluster": cluster}],
            "users": [{"name": "test", "user": {"token": self._token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self._folder / "kubeconfig").write_text(json.dumps(config))

    def _launch(self, *command):
        with (self._folder / f"{command[0]}.log").open("w") as log:
            self._processes.append(subprocess.Popen(command, cwd=self._folder, env=self.environment, stdout=log, stderr=log))

    async def _is_serving(self):
        for process in self._processes:
            assert process.poll() is None, (self._folder / f"{process.args[0]}.log").read_text()
        try:
            return bool(self.request("GET", "/api/v1/namespaces/default"))
        except OSError:
            return False
