"""Tests that secrets survive the changes that editors make, and are never displayed."""

from __future__ import annotations

import json
import math
import stat
from collections.abc import Callable
from pathlib import Path

import pytest

from cluster.errors import ConfigurationInvalid, StorageDamaged
from cluster.foundation.security.certificates import key_fingerprint
from cluster.foundation.security.secrets import CLIENTS_GO_ON_S, FORMER_MAX, Secrets, SecretsDirectory

SECRETS = Secrets.create()
TEXT = SECRETS.encode()


@pytest.mark.parametrize(
    "saved",
    [TEXT, TEXT.encode(), b"\xef\xbb\xbf" + TEXT.encode(), TEXT.replace("\n", "\r\n").encode(), TEXT.strip()],
    ids=["text", "bytes", "bom", "crlf", "no end"],
)
def test_secrets_are_read_as_editors_save_them(saved: str | bytes) -> None:
    assert Secrets.decode(saved, "here").encode() == TEXT


def changed(**values: object) -> str:
    return json.dumps({**json.loads(TEXT), **values})


@pytest.mark.parametrize(
    "text",
    [
        "",
        "[]",
        "{}",
        "{",
        b"\xff\xfe",
        changed(gossip_key="AAAA"),
        changed(token_key=json.loads(TEXT)["authority_key"]),
        changed(authority_key=json.loads(Secrets.create().encode())["authority_key"]),
        changed(authority_certificate=7),
        pytest.param("[" * 100_000, id="deep"),
        changed(former=[{}]),
        changed(former=[{"authority": "", "successor": "", "token_key": "", "clients_until_s": 0}]),
    ],
)
def test_other_content_is_rejected_without_quoting_it(text: str | bytes) -> None:
    with pytest.raises(ConfigurationInvalid, match="this-file is not a valid secrets file") as refused:
        Secrets.decode(text, "this-file")
    assert refused.value.__cause__ is None


def test_rotated_secrets_know_their_predecessors_but_not_their_keys() -> None:
    second = SECRETS.successor(1, 1_000)
    third = second.successor(5, 2_000)
    text = third.encode()
    again = Secrets.decode(text, "here")
    assert (again.encode(), again.number, len(again.former)) == (text, 5, 2)
    assert [until_s for _, until_s in again.token_keys()] == [math.inf, 2_000 + CLIENTS_GO_ON_S, 1_000 + CLIENTS_GO_ON_S]
    for former in (SECRETS, second):
        kept = json.loads(former.encode())
        assert not any(kept[name] in text for name in ("authority_key", "gossip_key", "token_key"))
    assert {until_s for _, until_s in third.successor(6, 3_000, stolen=True).token_keys()} == {math.inf, 0}
    for number in range(6, 6 + FORMER_MAX):
        third = third.successor(number, 3_000)
    assert len(third.former) == FORMER_MAX


def test_a_newer_format_is_named() -> None:
    with pytest.raises(ConfigurationInvalid, match=r"format 2, .* only 1"):
        Secrets.decode(changed(format=2), "here")


def test_nothing_shows_a_secret() -> None:
    told = repr(SECRETS) + str(SECRETS.authority) + SECRETS.fingerprint
    secrets = json.loads(TEXT)
    assert not any(
        line in told for name in ("gossip_key", "token_key", "authority_key") for line in secrets[name].split("\n") if line
    )


def test_a_folder_keeps_the_secrets_and_the_nodes_own_key(tmp_path: Path) -> None:
    folder = SecretsDirectory(tmp_path)
    assert folder.load() is None
    folder.store(SECRETS)
    kept = folder.load()
    assert kept is not None
    assert kept.encode() == TEXT
    assert key_fingerprint(folder.node_key()) == key_fingerprint(SecretsDirectory(tmp_path).node_key())
    assert stat.S_IMODE(folder.path.stat().st_mode) == 0o700
    assert {stat.S_IMODE(each.stat().st_mode) for each in folder.path.iterdir()} == {0o600}


def test_a_directory_keeps_all_candidate_secrets_until_one_replaces_the_current(tmp_path: Path) -> None:
    folder, made = SecretsDirectory(tmp_path), [SECRETS.successor(number, 0) for number in (1, 1, 2)]

    def kept() -> list[str]:
        found = [folder.load_next(each.number, each.fingerprint) for each in made]
        return [each.fingerprint for each in found if each is not None]

    folder.store(SECRETS)
    for each in made:
        folder.store_next(each)
    assert kept() == [each.fingerprint for each in made]
    folder.store(made[0])
    assert kept() == [made[2].fingerprint], "the cluster may still decide to use it"
    folder.store(made[2])
    assert kept() == []


@pytest.mark.parametrize(("name", "read"), [("cluster.json", SecretsDirectory.load), ("node.pem", SecretsDirectory.node_key)])
def test_a_damaged_file_is_named_and_left_as_it_is(
    tmp_path: Path, name: str, read: Callable[[SecretsDirectory], object]
) -> None:
    folder = SecretsDirectory(tmp_path)
    folder.store(SECRETS)
    folder.node_key()
    (folder.path / name).write_text("garbage")
    with pytest.raises(StorageDamaged, match=name):
        read(folder)
    assert (folder.path / name).read_text() == "garbage"
