"""Runs pytest with one more scalar type, `IPv4Address`, which is added in memory as docs/internals/adding.md describes."""

import sys
from importlib.machinery import SourceFileLoader

import pytest

CLASS = """
from ipaddress import IPv4Address


class AddressType(ScalarType, KeyType):
    __slots__ = ()
    python_type, example = IPv4Address, "192.0.2.1"
    since = 5
    uses = Use.GROUP
    read_as = upgrades_to = (str,)
    fixed_size = True

    def admit(self, value, depth=0):
        if type(value) is not IPv4Address:
            raise expected("IPv4Address", value)
        return value

    def to_plain(self, value):
        return value.packed

    def from_plain(self, plain):
        return IPv4Address(plain)

    def plain_to_json(self, plain):
        return str(IPv4Address(plain))

    wire_key = plain_to_json

    def from_json(self, value, depth=0):
        if type(value) is not str:
            raise expected("an address as a string", value)
        return IPv4Address(value)

    def json_schema(self, definitions):
        return {"type": "string", "format": "ipv4"}

    def altered(self, value):
        return IPv4Address(int(value) ^ 1)


"""
INSERTIONS = {
    "cluster.documents.state.values.scalars": {
        "SCALARS: Final[": CLASS,
        'PrincipalType("Principal"),': 'AddressType("IPv4Address"), ',
    },
    "cluster.documents.deploy.allowed_modules": {'"uuid": {': '"ipaddress": _from(__import__("ipaddress"), "IPv4Address"), '},
}
"""For each module, the text to insert before each anchor."""

original_code = SourceFileLoader.get_code


def edited_code(loader, name):
    if name not in INSERTIONS:
        return original_code(loader, name)
    source = loader.get_source(name)
    for anchor, text in INSERTIONS[name].items():
        assert source.count(anchor) == 1, anchor
        source = source.replace(anchor, text + anchor)
    return loader.source_to_code(source, loader.path)


if __name__ == "__main__":
    SourceFileLoader.get_code = edited_code
    sys.exit(pytest.main(sys.argv[1:]))
