"""Ways to hurt a cluster and to measure it. Only the command line and the pytest plugin import them.

sim/        the simulator: whole clusters in one thread, with faults, from one seed
checkers/   what must hold in every run
mutants/    bugs that are planted in the real code, to see whether the simulator finds them
gossip/     the same for gossip alone, with up to a thousand nodes
privacy/    generated classes in two worlds that differ only in hidden values
authored/   chaos tests that authors write for their own documents
live/       clusters of real processes, with real faults
bench/      the measurements of `moot bench`
demo/       `moot demo`
play/       `moot play`
"""

from cluster.python_support import require_supported_python

# Every harness runs nodes, real or simulated. Fail here, before a submodule imports a package that only nodes have.
require_supported_python()
