"""A program that uses an installed Moot as a user would: one secure node, a deployment, a token, gRPC, HTTP and a WebSocket.

    python tour.py CLIENT_PORT PEER_PORT GOSSIP_PORT

The commands share one process, because importing them costs more than running them.
"""

import json
import ssl
import subprocess
import sys
import time
from http.client import HTTPSConnection
from pathlib import Path

import moot
from moot import health
from moot.cli.app import app
from typer.testing import CliRunner
from websockets.sync.client import connect

WITHIN_S = 180


def run(*arguments):
    done = CliRunner().invoke(app, arguments, catch_exceptions=False)
    print(done.stderr, file=sys.stderr)
    assert done.exit_code == 0, (arguments, done.stdout)
    return done.stdout


def operate(*arguments):
    return run("--node-data", "data", *arguments)


def use(address):
    operate("space", "deploy", "counter", str(Path(moot.__file__).parent / "examples" / "counter.py"))
    operate("doc", "create", "counter/hits")
    assert json.loads(operate("doc", "send", "counter/hits", "add", '{"amount": 7}', "--json"))["answer"] == 7
    operate("authority", "add", "staff", "--cluster")
    credentials = {"authorization": f"Bearer {operate('token', 'create', 'ann@staff', '--ttl=1h').strip()}"}

    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    http = HTTPSConnection(address, timeout=WITHIN_S, context=tls)
    http.request("GET", "/counter/hits/-watch", headers=credentials)
    response = http.getresponse()
    assert response.status == 200, response.read()
    assert any(b'"total":7' in line for line in response)
    http.close()

    with connect(f"wss://{address}/-/session", ssl=tls, subprotocols=["moot.v1"], proxy=None, open_timeout=WITHIN_S) as socket:
        session = f"{time.time_ns() // 10**6:012x}70008000{0:012x}"  # a UUID of version 7
        socket.send(json.dumps({"open": {"session": session}, "metadata": credentials}))
        answer = json.loads(socket.recv(WITHIN_S))
        assert answer.get("opened", {}).get("principal") == "ann@staff", answer


def main(client_port, peer_port, gossip_port):
    settings = ["--node-id=n1", "--data-dir=data", "--shutdown-delay-ms=0"]
    settings += [f"--client-port={client_port}", f"--peer-port={peer_port}", f"--gossip-port={gossip_port}"]
    address = f"127.0.0.1:{client_port}"
    run("node", "init", "--secure", *settings)
    with subprocess.Popen([sys.executable, "-m", "moot", "node", "start", *settings]) as node:
        try:
            deadline = time.monotonic() + WITHIN_S
            while trouble := health.check(address):
                assert node.poll() is None, "the node has exited"
                assert time.monotonic() < deadline, trouble
                time.sleep(0.2)
            use(address)
        finally:
            node.terminate()
    assert node.returncode == 0


if __name__ == "__main__":
    main(*sys.argv[1:])
