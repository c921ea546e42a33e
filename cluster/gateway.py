"""Keeps `python -m moot.gateway.npm_package` working. The gateway itself is in `cluster.router`."""

from cluster.tools import projects

__path__ = projects.__path__
