"""The name of `altered_values` up to release 0.4."""

from cluster.replay.altered_values import another

__all__ = ["another"]
