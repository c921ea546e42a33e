"""Tests for `moot config show`: it lists each setting with its value and source, and rejects invalid values."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from cluster.foundation import config
from cluster.foundation.command_errors import Exit
from tests.cli.terminal import called


def test_flags_override_the_environment_which_overrides_the_file(tmp_path: Path) -> None:
    (tmp_path / "n1.toml").write_text('node_id = "n1"\ndata_dir = "data"\nshard_count = 4\nlog_level = "debug"\n')
    arguments = ("config", "show", "--config", "n1.toml", "--sources", "--json", "--apply-slice-ms", "30")
    shown = called(*arguments, cwd=tmp_path, MOOT_SHARD_COUNT="6", MOOT_APPLY_SLICE_MS="7")
    assert shown.code == Exit.DONE
    rows = {row["name"]: row for row in shown.json["settings"]}
    assert list(rows) == [setting.name for setting in config.settings()]
    assert (rows["log_level"]["value"], rows["log_level"]["source"]) == ("debug", "file n1.toml")
    assert (rows["shard_count"]["value"], rows["shard_count"]["source"]) == (6, "environment MOOT_SHARD_COUNT")
    assert (rows["apply_slice_ms"]["value"], rows["apply_slice_ms"]["source"]) == (30, "flag --apply-slice-ms")
    assert (rows["fsync_mode"]["value"], rows["fsync_mode"]["source"]) == ("auto", "default")


def test_defaults_are_shown_without_any_configuration(tmp_path: Path) -> None:
    shown = called("config", "show", "--sources", "--json", cwd=tmp_path)
    rows = {row["name"]: row for row in shown.json["settings"]}
    assert (rows["node_id"]["value"], rows["node_id"]["source"]) == (None, "not set")
    assert rows["client_port"]["value"] == 7400


def test_an_invitation_is_not_shown(tmp_path: Path) -> None:
    invitation = "moot-invitation-it-works-once"
    shown = called("config", "show", "--sources", "--json", cwd=tmp_path, MOOT_INVITATION=invitation)
    assert {row["name"]: row["value"] for row in shown.json["settings"]}["invitation"] == "set"
    refused = called("config", "show", cwd=tmp_path, MOOT_INVITATION=invitation + "\t")
    assert refused.code == Exit.USAGE
    assert invitation not in shown.out + refused.out + refused.err


def test_wrong_value_is_refused_with_its_source_and_what_is_legal(tmp_path: Path) -> None:
    refused = called("config", "show", "--json", cwd=tmp_path, MOOT_FSYNC_MODE="never")
    assert refused.code == Exit.USAGE
    error = refused.json["error"]
    assert error["reason"] == "CONFIGURATION_INVALID"
    assert "auto | inline | thread" in error["message"]
    assert "MOOT_FSYNC_MODE" in error["message"]


def test_unknown_name_in_a_file_is_refused_with_the_nearest_one(tmp_path: Path) -> None:
    (tmp_path / "n1.toml").write_text('node_id = "n1"\ndata_dir = "d"\nshard_cuont = 4\n')
    refused = called("config", "show", "--config", "n1.toml", cwd=tmp_path)
    assert refused.code == Exit.USAGE
    assert "shard_count" in refused.err


def test_the_human_readable_table_has_every_setting(tmp_path: Path) -> None:
    shown = called("config", "show", cwd=tmp_path)
    assert shown.code == Exit.DONE
    for setting in config.settings():
        assert setting.name in shown.out
    assert json.dumps({}) not in shown.err


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_file_is_read_as_editors_and_shells_save_it(tmp_path: Path, encoding: str) -> None:
    file = tmp_path / "moot.toml"
    file.write_bytes('node_id = "n1"\r\ndata_dir = "café"\r\n'.encode(encoding))
    assert config.load(file, environment={}).data_dir == "café"
