"""Builds bundles as earlier releases stored them, for the tests of replay and of upgrades."""

from dataclasses import replace

from cluster.shard.model.metadata_cache import MetadataCache


def stored(bundle, format, *, pinned=True):
    """The same files in a given format. Without a pin, they have the rules of format 5 at most."""
    return replace(bundle, format=format, marker=f"0.{format}".encode() if pinned else None)


def simulate_stored(monkeypatch, format, *, pinned=True):
    """Make the test kit deploy every class in a given format, to a cluster that has not finished its upgrade."""
    from cluster.simulate import document, node

    def files_of(cls, current=document.files_of):
        files, root = current(cls)
        return stored(files, format, pinned=pinned), root

    monkeypatch.setattr(document, "files_of", files_of)
    monkeypatch.setattr(node, "PROTOCOL_MAX", node.PROTOCOL_MAX - 1)  # a new cluster would suspend the code


def lift_suspension(monkeypatch):
    """Let the nodes of this process serve old code, as the release that stored it did."""
    monkeypatch.setattr(MetadataCache, "suspends", lambda metadata, program: False)
