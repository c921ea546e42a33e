"""The fixtures that build and install the wheel."""

from tests.deploy.conftest import installed, wheel

__all__ = ["installed", "wheel"]
