"""Builds the TypeScript documents of benchmarks, with the npm packages that are already installed."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from cluster.documents.deploy import bundle
from cluster.documents.typescript import building
from cluster.tools.projects import npm_package
from cluster.tools.projects.compilers import typescript_packages


def build_typescript(folder: Path, files: Mapping[str, bytes]) -> bundle.Bundle:
    """Write a project's files to an empty directory, and build it. Raises WrongUsage without the packages."""
    installed = typescript_packages(folder)
    packages = folder / "node_modules"
    npm_package.write_package(packages / npm_package.NAME)
    for package in installed:
        (packages / package.name).symlink_to(package)
    for path, content in files.items():
        (folder / path).write_bytes(content)
    building.build(folder)
    return bundle.from_path(folder)
