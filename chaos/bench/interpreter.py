"""Describes the running interpreter. Moot needs about a sixth more CPU time on a build without profile-guided optimization.

This module imports only the standard library, so that any interpreter can run it as a script.
"""

from __future__ import annotations

import platform
import re
import sys
import sysconfig
from collections.abc import Mapping
from typing import Any, Final

OPTIMIZATIONS: Final = {
    "PGO": r"--enable-optimizations(?!=no)|-fprofile(-instr)?-use",
    "LTO": r"--with-lto(?!=no)|-flto",
}
"""For each optimization, the options of `configure` and of the compiler that enable it."""
DEBIAN_PGO_MACHINES: Final = ("x86_64", "aarch64")


def build_of(variables: Mapping[str, Any], machine: str, *, debian: bool) -> str:
    """Tell from the variables of `sysconfig` whether a build is optimized. `debian` marks Debian's and Ubuntu's packages."""
    options = " ".join(variables.get(name) or "" for name in ("CONFIG_ARGS", "PY_CORE_CFLAGS"))
    if used := [name for name, pattern in OPTIMIZATIONS.items() if re.search(pattern, options)]:
        return f"optimized build ({', '.join(used)})"
    # Debian compiles Python several times. The variables describe its shared library, not its executable.
    if debian and machine in DEBIAN_PGO_MACHINES and not variables.get("Py_DEBUG"):
        return "optimized build (PGO, Debian package)"
    if not variables.get("CONFIG_ARGS") or variables.get("prefix") == "/usr":  # other distributions may do the same
        return "build optimization unknown"
    return "unoptimized build (no PGO or LTO)"


def describe_interpreter() -> str:
    """Return the implementation, version and kind of build of this interpreter."""
    debian = "deb_system" in sysconfig.get_scheme_names() and sys.base_prefix == "/usr"
    build = build_of(sysconfig.get_config_vars(), platform.machine(), debian=debian)
    return f"{platform.python_implementation()} {platform.python_version()}, {build}"


if __name__ == "__main__":
    print(describe_interpreter())
