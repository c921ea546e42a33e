"""Compiles the stubs of classes with awkward names and docstrings. Whatever has no warning for a language must work in it."""

import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.router.grpc.typed.files import descriptor, proto_text
from tests.foreign import packages
from tests.prerequisites import skip_outside_ci
from tests.router.grpc.typed.awkward_names import DOCSTRINGS, services_for
from tests.router.grpc.typed.proto_files import check_text, save

pytestmark = pytest.mark.slow

JARS = ["protobuf", "grpc-api", "grpc-stub", "grpc-protobuf", "guava", "geronimo-annotation-1.3-spec"]


def program(name):
    return shutil.which(name) or skip_outside_ci(f"{name} is not installed; `.ci/run make test-extended` installs it")


def run(folder, *command):
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=600, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def save_all(language, folder):
    services = services_for(language)
    for api in services:
        save(api, folder)
    return [descriptor(api).name for api in services]


def test_python_stubs_import_and_keep_their_docstrings(tmp_path):
    services = services_for("Python")
    check_text(services[0], tmp_path / "served")
    paths = []
    for text in map(proto_text, services):
        paths.append(re.search(r"Save it as (\S+) for Python", text)[1])
        (tmp_path / paths[-1]).write_text(text, encoding="utf-8")
    run(tmp_path, sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=.", "--grpc_python_out=.", *paths)

    imports = "".join(f"import {path.removesuffix('.proto')}_pb2_grpc\n" for path in paths)
    script = imports + "print(shop_pb2_grpc.ShopServiceStub.__doc__)"
    printed = run(tmp_path, sys.executable, "-Xutf8", "-Werror:invalid escape", "-c", script)
    assert DOCSTRINGS[0] in printed
    assert DOCSTRINGS[1].replace("\0", "") in printed


def test_grpc_js_keeps_every_method_and_field(tmp_path):
    program("npm")
    packages.install()
    paths = save_all("grpc-js", tmp_path)
    assert run(tmp_path, program("node"), packages.HERE / "typed_stubs.js", tmp_path, *paths).split() == paths


@pytest.mark.extended
def test_java_stubs_compile(tmp_path):
    plugin = f"--plugin=protoc-gen-grpc={program('grpc_java_plugin')}"
    run(tmp_path, program("protoc"), plugin, "--java_out=.", "--grpc_out=.", *save_all("Java", tmp_path))
    jars = ":".join(str(Path("/usr/share/java", f"{name}.jar")) for name in JARS)
    options = ["-J-XX:TieredStopAtLevel=1", "-encoding", "UTF-8", "-proc:none", "-cp", jars]
    run(tmp_path, program("javac"), *options, *tmp_path.rglob("*.java"))
    assert (tmp_path / "moot/shop_v1/ShopServiceGrpc.class").exists()


@pytest.mark.extended
def test_cpp_stubs_compile(tmp_path):
    plugin = f"--plugin=protoc-gen-grpc={program('grpc_cpp_plugin')}"
    paths = save_all("C++", tmp_path)
    run(tmp_path, program("protoc"), plugin, "--cpp_out=.", "--grpc_out=.", *paths)

    # Sources cannot share a translation unit, but headers can. The other services differ only in their packages.
    shop, *others = (path.removesuffix(".proto") for path in paths)
    included = [f"{shop}.pb.cc", f"{shop}.grpc.pb.cc", *(f"{stem}.grpc.pb.h" for stem in others)]
    (tmp_path / "all.cc").write_text("".join(f'#include "{name}"\n' for name in included))
    run(tmp_path, program("g++"), "-fsyntax-only", "-Werror=comment", "-I.", "all.cc")
