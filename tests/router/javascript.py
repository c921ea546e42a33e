"""Runs the browser client in Node.js."""

from __future__ import annotations

import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from cluster.router.sessions import frames

NODE = shutil.which("node")
STATIC = Path(frames.__file__).parents[1] / "static"
SERVED = STATIC / "moot.min.js"


def script_output(script: str, *arguments: str, client: Path = SERVED) -> Any:
    """What a script says that talks to a server of its own."""
    command = [str(NODE), str(Path(__file__).with_name(script)), client.as_uri(), *arguments]
    return json.loads(subprocess.run(command, capture_output=True, timeout=60, check=True).stdout)
