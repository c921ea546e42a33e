"""Histories come from simulations, so these tests have their fixture."""

from tests.simulate.conftest import define

__all__ = ["define"]
