"""Checks that the checklist's commands fit together, as far as that needs no cluster."""

import tomllib

from tests.production.manual import BACKUP, block, command


def test_the_backup_is_verified_with_the_configured_archive_and_key() -> None:
    settings = tomllib.loads("\n".join(block(BACKUP, "archive_key_file")))
    arguments = command(BACKUP, "moot backup verify").split()[3:]
    assert arguments == [settings["archive"], "--key-file", settings["archive_key_file"]], (
        "verification must decrypt the archive"
    )
