"""An alias that makes the package `cluster` of a checkout importable as `moot`. See `cluster.foundation.import_alias`."""

from typing import TYPE_CHECKING

from cluster.foundation.import_alias import serve_as

if TYPE_CHECKING:
    from cluster import *  # noqa: F403  (it has `__all__`)

if __name__ == "__main__":
    from cluster.cli.app import main

    main()
serve_as(__name__)
