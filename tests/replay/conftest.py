"""The simulation fixture, which the replay tests use to produce histories."""

from tests.simulate.conftest import define

__all__ = ["define"]
