"""Tests of the names of typed services, and of their .proto files."""

import importlib
import inspect
import itertools
import json
import shutil
import subprocess
from pathlib import Path

import pytest
from moot import Document

import cluster
from cluster.documents.deploy.bundle import from_path
from cluster.documents.deploy.loader import BundleLoader
from cluster.errors import InvalidRequest
from cluster.router.grpc import admin, documents, health, reflection
from cluster.router.grpc.typed.api import Api, service_of, space_of
from cluster.router.grpc.typed.files import pool_of, proto_text
from cluster.tools.projects.scaffold import Language, guest_files
from tests.cli.terminal import called
from tests.prerequisites import skip_outside_ci
from tests.router.grpc.typed.proto_files import check_text
from tests.router.grpc.typed.random_classes import HEAD, load
from tests.upgrade.typed_mapping import SOURCE

PACKAGE = Path(cluster.__file__).parent
AWKWARD_SPACES = [
    "my-shop",
    "my_shop",
    "b2b",
    "grpc",
    "google",
    "my-google",
    "google-protobuf",
    "v1",
    "cluster-v1",
    "read_request",
]


@pytest.fixture(scope="module")
def schema():
    return load(SOURCE).schema()


def example_schemas():
    for path in PACKAGE.glob("examples/[a-z]*"):
        module = importlib.import_module(f"cluster.examples.{path.stem}")
        for name, cls in inspect.getmembers(module, inspect.isclass):
            if issubclass(cls, Document) and cls.__module__.startswith(module.__name__):
                bundle = from_path(path, entry=f"{path.stem}:{name}")
                yield f"{path.stem}-{name.lower()}", BundleLoader().load(bundle.encode()).schema()


def test_each_space_has_a_package_of_its_own_or_an_error():
    schema, packages = load(HEAD + "class Empty(Document):\n    gate = anyone").schema(), set()
    for parts in itertools.chain(*(itertools.product(["v1", "2", "-", "_"], repeat=count) for count in range(5))):
        space = "v1" + "".join(parts)
        try:
            api = Api(schema, space)
        except InvalidRequest:
            assert "__" in space or "_-" in space
            continue
        file = pool_of(api).FindServiceByName(service_of(space)).file
        assert space_of(file.name) == space_of(f"{api.package}.ReadRequest.v1") == space
        assert api.package not in packages
        packages.add(api.package)


@pytest.mark.parametrize("service", [admin.SERVICE, documents.SERVICE, health.SERVICE, *reflection.SERVICES])
def test_no_space_shares_a_package_with_a_built_in_service(service, schema):
    *name, version, _ = service.split(".")
    assert space_of(service) == space_of("/".join([*name, version, "any.proto"])) == ""
    with pytest.raises(InvalidRequest, match="no typed gRPC service"):
        Api(schema, "-".join(name))


def test_the_schema_of_release_0_6_gives_the_same_file(schema):
    added = ("patternProperties", "errors")
    old = json.loads(json.dumps(schema), object_pairs_hook=lambda pairs: {k: v for k, v in pairs if k not in added})
    assert old != schema
    assert proto_text(Api(old, "app")) == proto_text(Api(schema, "app"))


def test_awkward_handlers_compile(tmp_path):
    handlers = {"read_request": "", "a_b": "", "aB": "", "refer": "a: dict[str, str] = LINK"}
    source = "".join(
        f"    @on.message\n    def {name}(self, ctx: Command, {rest}) -> None: ...\n" for name, rest in handlers.items()
    )
    api = Api(load("LINK = {'$ref': 'x'}" + SOURCE + source).schema(), "shop-2")
    assert api.left_out == ["aB", "a_b"]
    check_text(api, tmp_path)


@pytest.mark.slow
def test_every_example_passes_buf_lint_without_configuration(schema, tmp_path):
    if shutil.which("buf") is None:
        skip_outside_ci("buf is not on PATH")
    examples = dict(example_schemas())
    assert {"counter-counter", "trip-train", "visitors-visitors"} <= examples.keys()
    for space, each in (examples | dict.fromkeys(AWKWARD_SPACES, schema)).items():
        check_text(Api(each, space), tmp_path)

    done = subprocess.run(["buf", "lint"], cwd=tmp_path, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.parametrize("source", ["Draft.py", "Draft/"])
def test_the_cli_writes_the_file_from_python_and_webassembly(source, tmp_path):
    shutil.copy(PACKAGE / "examples/counter.py", tmp_path / "Draft.py")
    (tmp_path / "Draft").mkdir()
    for name in ("tally.wasm", "document.json"):
        (tmp_path / "Draft" / name).write_bytes(guest_files("tally", Language("c"))[name])

    command = ("space", "schema", source, "--format", "proto")
    assert "service CounterService {" in called(*command, "--space", "counter", cwd=tmp_path).out
    assert "no typed gRPC service" in called(*command, "--space", "cluster", cwd=tmp_path).err
    space = "counter" if source == "Draft.py" else "tally"
    assert f"package {space}.v1;" in called(*command, cwd=tmp_path).out, "the class determines the space"
