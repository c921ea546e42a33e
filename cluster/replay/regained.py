"""The name of `dropped_values` up to release 0.4."""

from cluster.replay.dropped_values import RecoveredValues, regained

__all__ = ["Regained", "regained"]

Regained = RecoveredValues
