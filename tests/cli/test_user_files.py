"""Tests that files are read as people save, paste and name them, or refused with the cause."""

from __future__ import annotations

import textwrap
from pathlib import Path

import pytest
from typer.testing import CliRunner

from chaos.authored.loading import NoSuchTest, load_test
from cluster.cli.app import app
from cluster.client.context_file import Context
from cluster.client.credentials import certificate_of
from cluster.documents.deploy.bundle import from_path
from cluster.errors import InvalidBundle
from cluster.foundation.config import NodeConfig
from cluster.foundation.security.certificates import expires_s
from cluster.foundation.security.secrets import Secrets
from cluster.foundation.text_files import json_of, toml_of
from cluster.node.security import ClientCertificate
from cluster.tools.projects.scaffold import Language, guest_files


@pytest.mark.parametrize(
    ("parse", "text", "cause"),
    [
        (json_of, "```json\n{}\n```", "code fence: line 1"),
        (json_of, '{"a": 1,\n}', "trailing comma"),
        (json_of, "{\n// note\n}", "comment: line 2"),
        (json_of, "\n", "empty"),
        (toml_of, "a = 1\r\nb =\u00a02", "line 2.*no-break space"),
        (toml_of, "a = “b”", "curly quotes"),
        (toml_of, "a = [", "end of document"),
    ],
)
def test_a_syntax_error_names_its_cause(parse, text: str, cause: str) -> None:
    with pytest.raises(ValueError, match=cause):
        parse(text.encode())


def test_toml_may_have_any_line_endings() -> None:
    assert toml_of(b"# note\ra = 1\r\nb = 2\n") == {"a": 1, "b": 2}


@pytest.mark.parametrize(
    "saved",
    [
        lambda pem: pem.replace("\n", "\r\n").encode("utf-16"),
        lambda pem: pem.replace("\n", "\r").encode(),
        lambda pem: pem.replace(" ", "\u00a0").strip().encode("utf-8-sig"),
        lambda pem: textwrap.indent(f"# Büro\n{pem}", "  ").encode("cp1252"),
    ],
    ids=["powershell", "cr", "pasted", "indented"],
)
def test_certificates_and_keys_are_read_as_saved(saved, tmp_path: Path) -> None:
    own = Secrets.create().sign_gateway("ab", "n1", ["localhost"], 0)
    certificate, key = tmp_path / "tls.crt", tmp_path / "tls.key"
    certificate.write_bytes(saved(own.certificate.decode()))
    key.write_bytes(saved(own.key.decode()))
    config = NodeConfig(node_id="n1", data_dir="d", client_certificate=str(certificate), client_key=str(key))
    assert ClientCertificate(config).expires_s == expires_s(own.certificate)
    context = Context(("h:1",), certificate_of(certificate))
    assert Context.decode(context.encode(), "f").ca.endswith(own.certificate.decode().strip())


def test_a_manifest_may_be_named_in_upper_case(tmp_path: Path) -> None:
    files = guest_files("tally", Language("c"))
    (tmp_path / "tally.wasm").write_bytes(files["tally.wasm"])
    (tmp_path / "DOCUMENT.JSON").write_bytes(files["document.json"])
    done = CliRunner().invoke(app, ["wasm", "check", str(tmp_path / "DOCUMENT.JSON")])
    assert "Tally, version 1: can be deployed" in " ".join(done.output.split())


@pytest.mark.parametrize("name", ["DOCUMENT.JSON", "package.JSON", "PyProject.toml", "__init__.PY"])
def test_a_project_file_in_the_wrong_case_is_named(name: str, tmp_path: Path) -> None:
    (tmp_path / name).touch()
    with pytest.raises(InvalidBundle, match=f"rename it to {name.lower()}"):
        from_path(tmp_path)


def test_a_chaos_test_in_utf_16_is_named(tmp_path: Path) -> None:
    (tmp_path / "table.py").write_text("import moot", "utf-16")
    with pytest.raises(NoSuchTest, match="save it as UTF-8"):
        load_test(str(tmp_path / "table.py"))
