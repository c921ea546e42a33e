"""Tests what `moot authority add` and `moot access list` report of audiences and claims."""

from cluster.foundation.command_errors import Exit
from tests.cli.printed_rows import rows_in
from tests.cli.scripted import typed

ADD = ("authority", "add", "acme", "--issuer", "https://login.example", "--audience", "shop")
SELECTING = ("--audience", "desk", "--groups-claim", "roles", "--groups", "cn=staff,guests")
ACME = {"name": "acme", "issuer": "https://login.example", "audience": "shop"}
SELECTED = {"other_audiences": ["desk"], "groups_claim": "roles", "groups": ["cn=staff", "guests"]}


async def test_removed_settings_are_named_by_the_options_that_restore_them(node, tmp_path):
    removed = [("groups", "staff"), ("groups", "cn=a,dc=b"), ("client_id", "a,b")]
    node.answers["AddAuthority"] = [{"changed": True, "removed": [{"name": name, "value": value} for name, value in removed]}]
    node.answers["ListAccess"] = [{"authorities": [{"name": "staff"}, ACME | SELECTED]}]
    done = await typed(node, tmp_path, *ADD, *SELECTING, "--json")
    assert (done.code, done.err) == (Exit.DONE, "")
    assert done.json == {
        "authority": "acme",
        "changed": True,
        "removed": [
            {"option": "--groups", "value": "staff"},
            {"option": "--group", "value": "cn=a,dc=b"},
            {"option": "--client-id", "value": "a,b"},
        ],
    }


async def test_the_list_has_all_audiences_groups_and_invitations(node, tmp_path):
    invitation = {"by": "olga@staff", "expires_at_ms": 1_800_000_000_000}
    node.answers["ListAccess"] = [{"authorities": [ACME | SELECTED], "invitations": [invitation]}]
    (row,) = (await typed(node, tmp_path, "access", "list", "--json")).json["authorities"]
    assert row == ACME | SELECTED | {"by": "", "since_ms": 0, "spaces": [], "email_if": []}
    assert rows_in((await typed(node, tmp_path, "access", "list")).out)[-1] == "olga@staff | 2027-01-15 08:00"
