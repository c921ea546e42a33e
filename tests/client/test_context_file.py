"""Tests for context files: they round-trip, tolerate the changes that editors and mail make, and keep secrets out of errors."""

import stat

import pytest

from cluster.client.context_file import Context, ContextInvalid
from cluster.client.contexts import Contexts
from cluster.errors import ConfigurationInvalid
from cluster.foundation.security.certificates import CertificateAuthority

AUTHORITY = CertificateAuthority.create()
CA = AUTHORITY.certificate_pem.decode()
TOKEN = "eyJ.planted-secret.x"


def test_a_context_round_trips():
    whole = Context(("10.0.0.1:7400", "[::1]:7400"), CA.strip(), TOKEN)
    assert Context.decode(whole.encode(), "f") == whole
    assert whole.secure
    asked = Context(("db.example:443",), token_command="print \"a token\" \\ 'now'")
    assert Context.decode(asked.encode(), "f", commands=True) == asked
    plain = Context(("127.0.0.1:7400",), principal="ann@acme")
    assert Context.decode(plain.encode(), "f") == plain
    assert not plain.secure


@pytest.mark.parametrize(
    "saved",
    [
        lambda text: b"\xef\xbb\xbf" + text.encode(),
        lambda text: text.replace("\n", "\r\n").encode(),
        lambda text: text.replace("\n", "\r\n").encode("utf-16"),
        lambda text: text.replace("addresses", 'note_for_you = "hi"\naddresses').encode(),
        lambda text: text.rstrip("\n").encode(),
    ],
    ids=["bom", "crlf", "powershell", "later-release", "no-last-newline"],
)
def test_a_context_is_read_as_editors_save_it(saved):
    context = Context(("10.0.0.1:7400",), CA.strip(), TOKEN)
    assert Context.decode(saved(context.encode()), "f") == context


@pytest.mark.parametrize(
    ("text", "field", "told"),
    [
        ("", "context", "moot token create"),
        (f"token = {TOKEN}", "context", "moot token create"),
        (AUTHORITY.certificate_pem, "context", "moot token create"),
        (b"\xff\x00\xff", "context", "moot token create"),
        ("format = 1\naddresses = [“h:1”]", "context", "line 2 is not valid TOML"),
        (f'format = 2\naddresses = []\ntoken = "{TOKEN}"', "format", "reads 1"),
        ("format = 1\naddresses = []", "addresses", "at least one"),
        ("format = 1\naddresses = 7400", "addresses", "list"),
        ('format = 1\naddresses = ["https://db.example"]', "addresses", "host:port"),
        ('# für Ann\nformat = 1\naddresses = ["h:1"]'.encode("cp1252"), "context", "byte 3 is not valid UTF-8"),
        ('format = 1\naddresses = ["h:1"]\ntoken = 7', "token", "must be a string"),
        ('format = 1\naddresses = ["h:1"]\nca = "x"', "ca", "PEM"),
        (f'format = 1\naddresses = ["h:1"]\nca = """{AUTHORITY.key_pem().decode()}"""', "ca", "private key"),
        (f'format = 1\naddresses = ["h:1"]\ntoken = "{TOKEN}"\nprincipal = "ann@acme"', "principal", "cannot have a token"),
        ('format = 1\naddresses = ["h:1"]\nprincipal = "ann"', "principal", "ann"),
        ('format = 1\naddresses = ["h:1"]\ntoken_command = "rm x"', "token_command", "--token-command"),
    ],
)
def test_a_file_that_cannot_work_is_refused_with_its_name(text, field, told):
    with pytest.raises(ConfigurationInvalid, match=r"^friend\.toml") as refused:
        Context.decode(text, "friend.toml")
    assert refused.value.details["field"] == field
    assert told in refused.value.message
    shown = f"{refused.value!r} {refused.value.details}"
    assert "planted-secret" not in shown
    assert AUTHORITY.key_pem().decode().splitlines()[1] not in shown


@pytest.mark.parametrize(
    "written",
    ['format = "1"\naddresses = "10.0.0.1:7400, [::1]:7400"', 'format = 1\naddresses = [" 10.0.0.1:7400", "[::1]:7400 ", ""]'],
)
def test_addresses_are_written_as_in_the_configuration_of_a_node(written):
    assert Context.decode(written, "f").addresses == ("10.0.0.1:7400", "[::1]:7400")


def test_a_saved_context_is_for_its_owner_only_and_replaces_the_old_one(tmp_path):
    path = tmp_path / "prod.toml"
    path.write_text("old")
    path.chmod(0o644)
    context = Context(("h:1",), token=TOKEN)
    context.save(path)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert Context.load(path) == context
    assert [each.name for each in tmp_path.iterdir()] == ["prod.toml"]
    assert "planted-secret" not in repr(context)
    with pytest.raises(ConfigurationInvalid, match="No such file"):
        Context.load(tmp_path / "none.toml")


def test_a_failed_save_leaves_no_copy_of_the_token(tmp_path):
    (tmp_path / "prod.toml").mkdir()
    with pytest.raises(IsADirectoryError):
        Context(("h:1",), token=TOKEN).save(tmp_path / "prod.toml")
    assert [each.name for each in tmp_path.iterdir()] == ["prod.toml"]


def test_a_user_without_a_home_directory_uses_files_and_learns_why_saving_fails(tmp_path, monkeypatch):
    def unknown(uid):
        raise KeyError(uid)

    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr("pwd.getpwuid", unknown)
    monkeypatch.chdir(tmp_path)
    Context(addresses=("127.0.0.1:7400",)).save(tmp_path / "file.toml")
    contexts = Contexts.of_user({})
    assert (contexts.names(), contexts.used, contexts.find("./file.toml").addresses) == ([], "", ("127.0.0.1:7400",))
    with pytest.raises(ContextInvalid, match="XDG_CONFIG_HOME"):
        contexts.save("mine", contexts.find("./file.toml"))
    assert [path.name for path in tmp_path.iterdir()] == ["file.toml"]
