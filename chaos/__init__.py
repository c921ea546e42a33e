"""Fault injection, simulation and benchmark harnesses. Only the CLI and the pytest plugin import them.

sim/          the deterministic simulator: runs whole clusters with faults in one thread, from one seed
checkers/     the invariants that every run must satisfy
plans/        what a simulated run does, as data: its operations, faults and episodes
documents/    the document types that the simulator deploys
determinism/  runs code on simulated time, and forbids real clocks, sockets and threads
mutants/      deliberate bugs in the real code, which verify that the simulator detects them
model/        a Spin model of the rule for destroying replica data
gossip/       a simulator for gossip alone, with up to a thousand nodes
privacy/      noninterference tests: generated documents run in two worlds that differ only in hidden values
programs/     generated document programs, which are compared with CPython and across reloads
runaways/     every trigger of author code with an endless loop, and how long a healthy document waits
authored/     chaos tests that authors write for their own documents
live/         clusters of real processes, with real faults
bench/        the benchmarks of `moot bench`
demo/         `moot demo`
play/         `moot play`
"""

from cluster.foundation.python_support import require_supported_python

# Every harness runs nodes, real or simulated. Fail here, before a submodule imports a package that only nodes have.
require_supported_python()
