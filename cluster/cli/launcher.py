"""The entry point of the launcher process, which `cluster.tools.local.launcher` starts.

It imports what a node needs, then forks on request. Each fork runs one `moot` command.
"""

from __future__ import annotations

import gc
import os
import socket

from cluster.tools.local.launcher import serve

if __name__ == "__main__":
    from cluster.cli.app import main
    from cluster.cli.node import process, start  # noqa: F401
    from cluster.node.node import Node  # noqa: F401
    from cluster.node.router.node import RouterNode  # noqa: F401
    from cluster.router import http_server  # noqa: F401

    gc.collect()
    gc.freeze()  # the garbage collector writes to the objects it visits, which would defeat copy-on-write
    try:
        serve(socket.fromfd(0, socket.AF_UNIX, socket.SOCK_SEQPACKET))
    except BrokenPipeError:
        os._exit(0)
    main()
