"""Recognizes the examples that `moot up` has deployed, in this release or an earlier one."""

from __future__ import annotations

from typing import Final

from cluster.documents.deploy.bundle import EXAMPLE_FILE, code_hash, decode

_UNMARKED: Final = {
    "assistant": ("af7bc4175d9a7a9b", "d9024d9ac89e2f7d", "0959d71d47f2ba0d", "011da178a156226a", "ee653ad8df248cd5"),
    "auction": ("8f8fa521e91bc24b", "ad9b44aab3d107b3", "7d015594f6515cc4", "e8fee562fe06ae72", "0a3d58166cc8de44"),
    "cards": ("55688f5d37eb9b80", "d78018de30831213", "07754ec12719e205", "0240e42019ff8c83", "35f4da10468fe0d3"),
    "chat": ("25e7fd3f43906509", "6086f2586a166c56", "fec5675ec9e9651d", "c4b2934c32b520d9", "1ca02faef7f15907"),
    "counter": ("ba763cec0d256742", "c4d1e1402432dd6e", "ee0897d6b2868826", "17b14b8dbc9e6c42", "a42099dd2df0437d"),
    "poll": ("21cf9a9af7c5c34e", "1fd1e770a849a5da", "a8ec05a64509a49e", "b84dced23056251f", "895a5defc44f3aeb"),
    "text": ("26bd922aecc84e3f", "4c131be405ed5048", "755b3a564f1acef5", "78440fab9d201a3c", "743228ec0bceae1a"),
    "tictactoe": ("855895e0067b8876", "3d0e60882418bd41", "88f3af65b177a1a2", "dad0794eb04def8f", "bf0857fdc8831586"),
    "visitors": ("8dbe68401ee1daa5", "c821eb16375936fe", "8052ff3685eddfb2", "2cc9c9e8cc704725", "fcdfe2ea0cde6699"),
}
"""The prefixes of the examples' code hashes in releases 0.1.0 to 0.5.0, by space. Later releases mark their examples."""


def is_example_code(space: str, bundle: bytes) -> bool:
    """Whether a space's bundle is an example of `moot up`."""
    if space in _UNMARKED and code_hash(bundle).hex().startswith(_UNMARKED[space]):
        return True
    return EXAMPLE_FILE.encode() in bundle and decode(bundle).is_example
