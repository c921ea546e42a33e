"""Builds bundles that contain the Python bases of an earlier release."""

from dataclasses import replace

from cluster.documents.deploy.vendoring import BASES


def with_released_bases(bundle, released):
    paths = {f"{name.replace('.', '/')}.py": f"cluster/{path}" for name, path in BASES.items()}
    own = tuple((path, released[paths[path]] if path in paths else content) for path, content in bundle.files)
    return replace(bundle, files=own)
