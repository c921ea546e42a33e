"""Tests that the settings, ports, commands and files named by the image, Compose, Kubernetes and systemd files exist."""

from __future__ import annotations

import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from cluster import health
from cluster.documents.wasm.engine import compiler
from cluster.foundation import config
from cluster.foundation.command_errors import Exit
from cluster.foundation.http2.dual_stack import is_dual_stack
from cluster.node.sizing import memory_bytes_max
from cluster.node.succession import resolve_node
from cluster.router.http.health import LIVE, READY
from cluster.router.http_server import KEEP_ALIVE_S
from cluster.tools.supervisor.supervisor import STOP_S
from tests.deploy.files import DEPLOY, ROOT, command_exists, environment_of_pod, instructions, manifest, pod, unit

KNOWN_VARIABLES = {config.ENVIRONMENT_PREFIX + setting.name.upper() for setting in config.settings()}
DEFAULTS = {setting.name: setting.default for setting in config.settings()}


def unit_lines(key: str) -> list[str]:
    return re.findall(rf"^{key}=(.*)$", (DEPLOY / "moot@.service").read_text(), flags=re.MULTILINE)


def compose() -> dict[str, Any]:
    parsed: dict[str, Any] = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
    return parsed


def environment_of(service: str) -> dict[str, str]:
    environment: dict[str, str] = compose()["services"][service]["environment"]
    return environment


@pytest.mark.parametrize("service", ["n1", "n2", "n3"])
def test_each_container_has_a_legal_configuration(service: str) -> None:
    node = config.load(DEPLOY / "moot.toml", environment_of(service))
    assert node.node_id == service
    assert len(node.initial_nodes) == node.replication_factor == 3
    assert node.sources()["initial_nodes"] == "environment MOOT_INITIAL_NODES"


def test_containers_agree_on_the_first_nodes_and_are_reached_by_their_service_names() -> None:
    services = compose()["services"]
    lists = {environment_of(service)["MOOT_INITIAL_NODES"] for service in services}
    assert len(lists) == 1
    nodes = [config.InitialNode.parse(text) for text in lists.pop().split(",")]
    assert [node.node_id for node in nodes] == [node.host for node in nodes] == list(services)


def names_of_service(name: str, namespace: str) -> set[str]:
    return {name, *(f"{name}.{namespace}{domain}" for domain in ("", ".svc", ".svc.cluster.local"))}


def test_pods_accept_every_name_of_their_service_and_know_their_machine() -> None:
    node = config.load(DEPLOY / "moot.toml", environment_of_pod("moot-0"))
    assert (set(node.client_names), node.labels) == (names_of_service("moot-clients", "shop"), {"host": "machine-7.internal"})
    names = re.findall(r"--name (moot-routers\S*)", (DEPLOY / "README.md").read_text())
    assert set(names) == names_of_service("moot-routers", "default")


@pytest.mark.parametrize("number", range(3))
def test_each_pod_has_a_legal_configuration_and_is_one_of_the_first_nodes(number: int) -> None:
    (container,) = pod()["containers"]
    name = f"moot-{number}"
    node = config.load(DEPLOY / "moot.toml", environment_of_pod(name))
    assert [each.host for each in node.initial_nodes if each.node_id == node.node_id] == [node.advertise]
    assert len(node.initial_nodes) == manifest("StatefulSet")["spec"]["replicas"]
    assert node.advertise == f"{name}.{manifest('Service')['metadata']['name']}"
    mounts = {each["mountPath"]: each["name"] for each in container["volumeMounts"]}
    assert mounts[node.data_dir] == manifest("StatefulSet")["spec"]["volumeClaimTemplates"][0]["metadata"]["name"]
    assert str(Path(node.secrets_file).parent) in mounts


def test_pods_of_a_further_stateful_set_are_new_nodes_that_join_the_cluster(tmp_path: Path) -> None:
    """A copy of the StatefulSet is how clusters without `instance_id` have replaced their nodes."""
    environment = environment_of_pod("moot-b-0")
    del environment["MOOT_INITIAL_NODES"]
    environment.update(MOOT_JOIN="moot-0.moot:7401", MOOT_DATA_DIR=str(tmp_path))
    node = resolve_node(config.load(DEPLOY / "moot.toml", environment))
    first = config.load(DEPLOY / "moot.toml", environment_of_pod("moot-0"))
    assert [config.join_address(each) for each in node.join] == [(first.advertise, first.peer_port)]
    assert node.node_id == "moot-b-0"
    assert not node.initial_nodes, "both together are refused"


@pytest.mark.parametrize("zone", ["eu-west-1a", "0", "Uocm_PHX.AD-1", "Z" * 63, ""])
def test_pods_take_any_zone_and_region_that_kubernetes_allows(zone: str) -> None:
    node = config.load(DEPLOY / "moot.toml", environment_of_pod("moot-0", zone=zone, region=zone[:-1]))
    assert (node.labels.get("zone"), node.labels.get("region")) == (zone or None, zone[:-1] or None)


def test_stateful_sets_have_pods_of_their_own_and_share_services_and_the_disruption_budget() -> None:
    labels = manifest("StatefulSet")["spec"]["template"]["metadata"]["labels"]
    assert manifest("StatefulSet")["spec"]["selector"]["matchLabels"] == labels
    assert labels.pop("set") == manifest("StatefulSet")["metadata"]["name"]
    assert manifest("PodDisruptionBudget")["spec"]["selector"]["matchLabels"] == labels
    for service in ("moot", "moot-clients"):
        assert manifest("Service", service)["spec"]["selector"] == labels


@pytest.mark.parametrize(("kind", "name"), [("StatefulSet", "moot"), ("Deployment", "moot-router")])
def test_pods_spread_over_machines_and_zones_and_are_evicted_one_at_a_time(kind: str, name: str) -> None:
    template = manifest(kind, name)["spec"]["template"]
    selector = {"matchLabels": {"app": template["metadata"]["labels"]["app"]}}
    assert manifest("PodDisruptionBudget", name)["spec"] == {"maxUnavailable": 1, "selector": selector}
    (rule,) = template["spec"]["affinity"]["podAntiAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"]
    assert rule["podAffinityTerm"] == {"topologyKey": "kubernetes.io/hostname", "labelSelector": selector}
    (spread,) = template["spec"]["topologySpreadConstraints"]
    assert (spread["topologyKey"], spread["maxSkew"], spread["labelSelector"]) == ("topology.kubernetes.io/zone", 1, selector)
    assert spread["whenUnsatisfiable"] == "ScheduleAnyway", "or no pod starts in a cluster without zones"


def test_kubernetes_starts_all_nodes_together_and_restarts_none_by_itself() -> None:
    """test_kubernetes.py checks the effect with the real controller."""
    spec = manifest("StatefulSet")["spec"]
    assert (spec["podManagementPolicy"], spec["updateStrategy"]["type"]) == ("Parallel", "OnDelete")


def test_the_image_listens_on_ipv6_and_ipv4() -> None:
    node = config.load(DEPLOY / "moot.toml", environment_of_pod("moot-0"))
    assert is_dual_stack(node.host)
    assert is_dual_stack(node.secure_client_host)


def test_memory_limits_leave_room_for_the_compiler_and_other_commands() -> None:
    needed_mib = (memory_bytes_max(DEFAULTS["cache_bytes_max"]) + compiler.DATA_BYTES_MAX) // 2**20 + 512
    for spec in (pod(), manifest("Deployment", "moot-router")["spec"]["template"]["spec"]):
        assert spec["containers"][0]["resources"]["limits"]["memory"] == f"{needed_mib}Mi"
    assert {service["mem_limit"] for service in compose()["services"].values()} == {f"{needed_mib}m"}
    assert f"a limit of {needed_mib / 1024} GiB" in (DEPLOY / "README.md").read_text()


def test_a_killed_compiler_does_not_stop_the_unit() -> None:
    assert unit()["Service"]["OOMPolicy"] == "continue"


def test_the_guide_states_when_nodes_close_idle_connections() -> None:
    assert f"before the nodes do, after {KEEP_ALIVE_S} s" in (DEPLOY / "README.md").read_text()


def test_only_nodes_reach_the_ports_between_nodes() -> None:
    labels = {"app": "moot"}
    everybody, nodes, routers = manifest("NetworkPolicy")["spec"]["ingress"]
    assert routers["from"] == [{"podSelector": {"matchLabels": {"app": "moot-router"}}}]
    assert routers["ports"] == [{"port": DEFAULTS["peer_port"]}]
    assert everybody == {"ports": [{"port": DEFAULTS["client_port"]}]}
    assert nodes["from"] == [{"podSelector": {"matchLabels": labels}}]
    reached = {(each["port"], each.get("protocol", "TCP")) for each in nodes["ports"]}
    gossip = DEFAULTS["gossip_port"]
    assert reached == {(DEFAULTS["peer_port"], "TCP"), (gossip, "TCP"), (gossip, "UDP")}
    assert manifest("StatefulSet")["spec"]["template"]["metadata"]["labels"].items() >= labels.items()


def test_router_pods_are_configured_as_routers_and_do_not_get_the_secrets() -> None:
    template = manifest("Deployment", "moot-router")["spec"]["template"]
    (container,) = template["spec"]["containers"]
    environment = {each["name"]: each.get("value", "from-the-pod") for each in container["env"]}
    assert config.load(DEPLOY / "moot.toml", environment).is_router
    assert [each["secret"]["secretName"] for each in template["spec"]["volumes"] if "secret" in each] == ["moot-router"]
    assert manifest("Service", "moot-routers")["spec"]["selector"] == template["metadata"]["labels"]


def test_pods_mount_no_service_account_token() -> None:
    assert pod()["automountServiceAccountToken"] is False


def test_services_and_probes_of_kubernetes_use_the_ports_and_paths_of_a_node() -> None:
    (container,) = pod()["containers"]
    ports = {each["name"]: each["containerPort"] for each in container["ports"]}
    defaults = [DEFAULTS[name] for name in ("client_port", "peer_port", "gossip_port", "gossip_port")]
    assert list(ports.values()) == defaults == [each["port"] for each in manifest("Service")["spec"]["ports"]]
    assert manifest("Service")["spec"]["clusterIP"] == "None", "each pod has a name of its own"
    for probe in ("startupProbe", "livenessProbe", "readinessProbe"):
        asked = container[probe]["httpGet"]
        assert (asked["path"], asked["port"], asked["scheme"]) == (
            LIVE if probe != "readinessProbe" else READY,
            "clients",
            "HTTPS",
        )


def test_no_two_containers_share_a_data_volume() -> None:
    services = compose()["services"]
    mounts = [volume for service in services.values() for volume in service["volumes"]]
    assert len(set(mounts)) == len(services)
    directory = config.load(DEPLOY / "moot.toml", environment_of("n1")).data_dir
    assert {mount.partition(":")[2] for mount in mounts} == {directory} == set(instructions("VOLUME"))
    assert {mount.partition(":")[0] for mount in mounts} == set(compose()["volumes"])


@pytest.mark.parametrize("path", sorted(path for path in DEPLOY.iterdir() if path.is_file()), ids=lambda path: path.name)
def test_every_variable_is_a_setting(path: Path) -> None:
    used = set(re.findall(r"\bMOOT_[A-Z][A-Z_]*[A-Z]\b", path.read_text()))
    assert used <= KNOWN_VARIABLES


def test_image_exposes_the_ports_that_others_need() -> None:
    exposed = set(" ".join(instructions("EXPOSE")).split())
    clients, peer, gossip = DEFAULTS["client_port"], DEFAULTS["peer_port"], DEFAULTS["gossip_port"]
    assert exposed == {f"{clients}/tcp", f"{peer}/tcp", f"{gossip}/udp", f"{gossip}/tcp"}


def test_the_port_table_matches_the_defaults() -> None:
    rows = re.findall(r"^\| `\w+_port`, (\d{4}) ", (ROOT / "docs" / "security.md").read_text(), flags=re.MULTILINE)
    assert rows == [str(DEFAULTS[name]) for name in ("client_port", "peer_port", "gossip_port")]


def test_git_ignores_the_secrets_that_the_manual_creates_in_the_checkout() -> None:
    made = re.findall(r"secrets create > ([^\s)]+)", (DEPLOY / "README.md").read_text())
    ignored = (ROOT / ".gitignore").read_text().split()
    assert made == ["deploy/moot.secrets", "moot.secrets"]
    assert all(any(Path(name).match(pattern) for pattern in ignored) for name in made)


def test_image_runs_as_an_ordinary_user_without_the_checkout() -> None:
    text = (DEPLOY / "Dockerfile").read_text()
    runtime = text[text.rindex("\nFROM ") :]
    assert instructions("USER") == ["moot"]
    assert "requirements.lock" in text
    assert "COPY cluster" not in runtime


def test_the_image_pins_its_base_and_packages_by_hash() -> None:
    assert [each for each in instructions("ARG") if re.fullmatch(r"PYTHON=\S+@sha256:[0-9a-f]{64}", each)]
    assert {each.split()[0] for each in instructions("FROM")} == {"${PYTHON}"}
    assert any("--require-hashes -r requirements.lock" in each for each in instructions("RUN"))


def test_image_copies_only_what_exists() -> None:
    for arguments in instructions("COPY"):
        if arguments.startswith("--from"):
            continue
        for source in arguments.split()[:-1]:
            assert (ROOT / source).exists(), source


def test_health_check_and_start_exist() -> None:
    (check,) = instructions("HEALTHCHECK")
    assert yaml.safe_load(check[check.index("[") :]) == ["python", "-m", health.__name__.replace("cluster", "moot")]
    (start,) = instructions("CMD")
    assert command_exists(yaml.safe_load(start))
    assert not command_exists(["no", "such", "command"])


def test_unit_starts_a_node_by_a_command_of_the_command_line() -> None:
    program, *arguments = unit()["Service"]["ExecStart"].split()
    assert program.endswith("/bin/moot")
    assert command_exists(arguments)


def test_unit_configures_a_legal_node() -> None:
    environment = dict(line.replace("%i", "n1").split("=", 1) for line in unit_lines("Environment"))
    node = config.load(None, environment)
    assert node.data_dir == "/var/lib/" + unit()["Service"]["StateDirectory"].replace("%i", node.node_id)


def test_the_unit_always_restarts_a_node_but_not_in_a_tight_loop() -> None:
    parsed = unit()
    assert parsed["Service"]["Restart"] == "on-failure"
    assert parsed.getint("Unit", "StartLimitIntervalSec") == 0
    assert "StartLimitBurst" not in parsed["Unit"]
    assert parsed.getint("Service", "RestartSec") >= 5


def test_the_stop_timeout_is_the_same_everywhere() -> None:
    seconds = unit()["Service"]["TimeoutStopSec"]
    assert {service["stop_grace_period"] for service in compose()["services"].values()} == {f"{seconds}s"}
    assert pod()["terminationGracePeriodSeconds"] == int(seconds)
    assert manifest("Deployment", "moot-router")["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] == int(seconds)
    assert DEFAULTS["shutdown_delay_ms"] / 1000 + STOP_S < int(seconds)


def test_unit_does_not_restart_a_removed_node() -> None:
    (code,) = unit_lines("RestartPreventExitStatus")
    assert unit()["Service"]["ExecStart"].endswith(f" --removed-exit-code {code}")
    assert int(code) not in set(Exit), "a node whose fsync failed must be restarted"


def test_the_manual_installs_the_documentation_of_the_unit() -> None:
    path = unit()["Unit"]["Documentation"].removeprefix("file://")
    assert f"install -m 644 deploy/README.md {path}\n" in (DEPLOY / "README.md").read_text()


def test_the_manual_quotes_the_load_balancer_example() -> None:
    (quoted,) = re.findall(r"```text\n(defaults\n.*?)```", (DEPLOY / "README.md").read_text(), flags=re.DOTALL)
    assert quoted in (DEPLOY / "haproxy.cfg").read_text()


@pytest.mark.slow
@pytest.mark.skipif(shutil.which("systemd-analyze") is None, reason="systemd-analyze is not installed")
@pytest.mark.parametrize("name", ["moot@", "moot-worker@"])
def test_systemd_accepts_the_unit(name: str, tmp_path: Path) -> None:
    copy = tmp_path / f"{name}n1.service"
    text = re.sub(r"(?<=ExecStart=)\S+", shutil.which("true") or "/bin/true", (DEPLOY / f"{name}.service").read_text())
    copy.write_text(text.replace("User=moot\nGroup=moot\n", ""))
    run = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(copy)], capture_output=True, text=True, timeout=30, check=False
    )
    assert (run.returncode, [line for line in run.stderr.splitlines() if copy.stem in line]) == (0, [])


def test_configuration_samples_of_the_manual_are_legal(tmp_path: Path) -> None:
    page = (DEPLOY / "README.md").read_text()
    (first,) = re.findall(r"```toml\n(.*?)```", page, flags=re.DOTALL)
    (join,) = re.findall(r"`(join = .*?)`", page)
    later = re.sub(r"initial_nodes = \[.*?^\]", join, first, flags=re.DOTALL | re.MULTILINE)
    nodes = []
    for name, sample in (("n1", first), ("n4", later)):
        path = tmp_path / f"{name}.toml"
        path.write_text(sample)
        nodes.append(config.load(path, {"MOOT_NODE_ID": name, "MOOT_DATA_DIR": f"/var/lib/moot/{name}"}))
    assert [each.host for each in nodes[0].initial_nodes if each.node_id == "n1"] == [nodes[0].host]
    listed = {f"{each.host}:{each.peer_port}" for each in nodes[0].initial_nodes}
    assert set(nodes[1].join) < listed, "a later node joins the cluster of the first sample"


@pytest.mark.parametrize("name", ["compose.yaml", "kubernetes.yaml", "worker.compose.yaml", "worker.kubernetes.yaml"])
def test_no_mapping_repeats_a_key(name):
    """PyYAML keeps the last value, but kubectl and Compose reject the file."""
    pending = list(yaml.compose_all((DEPLOY / name).read_text()))
    while pending:
        node = pending.pop()
        if isinstance(node, yaml.MappingNode):
            assert len({key.value for key, _ in node.value}) == len(node.value), str(node.start_mark)
            pending += [value for _, value in node.value]
        elif isinstance(node, yaml.SequenceNode):
            pending += node.value
