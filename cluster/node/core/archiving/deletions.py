"""What a node knows about the deletion of expired objects from its archive."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(slots=True)
class DeletionHealth:
    """The results of a node's last probe of the store and of its last retention run. Background threads write the fields.

    is_probed: whether a probe has finished since the node started.
    keeps_versions: whether the store keeps deleted objects as old versions.
    probe_trouble: why the last probe failed; empty if it succeeded.
    retention_trouble: why the last retention run failed, or kept expired objects; empty if it did neither.
    """

    is_probed: bool = False
    keeps_versions: bool = False
    probe_trouble: str = ""
    retention_trouble: str = ""

    @property
    def is_failing(self) -> bool:
        """Whether the last probe or retention run failed."""
        return bool(self.probe_trouble or self.retention_trouble)
