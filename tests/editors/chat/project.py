"""Creates a project with the files of this folder, the locked npm packages and this repository's `moot-client`."""

import json
import shutil
from pathlib import Path

from cluster.tools.projects.npm_package import NAME, write_package
from tests.foreign import packages

HERE = Path(__file__).parent


def chat_project(folder: Path) -> Path:
    packages.install(HERE.parent)
    modules = folder / "node_modules"
    modules.mkdir()
    for installed in (HERE.parent / "node_modules").iterdir():
        (modules / installed.name).symlink_to(installed)
    write_package(modules / NAME)
    for file in (*HERE.glob("*.ts"), *HERE.glob("*.mjs")):
        shutil.copy(file, folder)
    (folder / "package.json").write_text(json.dumps({"type": "module", "moot": {"document": "chats.ts"}}))
    return folder
