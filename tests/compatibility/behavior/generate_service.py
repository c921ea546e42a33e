"""A generator of gRPC scenarios: a class with fields of many types, and calls to its typed service and the generic one."""

from tests.compatibility.behavior.scenario import some

USERS = ("ann@acme", "ben@acme")
TYPES = {
    "int": ("0", [7, -1, "9007199254740993"]),
    "str": ('""', ["tea", "", "чай"]),
    "bool": ("False", [True, False]),
    "float": ("0.0", [1.5, -2]),
    "bytes": ('b""', ["AAEC", ""]),
    "int | None": ("None", [0, 3]),
}
"""The default of each type, and values that mean the same in Moot's JSON and in protobuf's."""
CLASS = """
from dataclasses import dataclass
from moot import Command, Document, Principal, Refused, anyone, field, on, read

@dataclass
class TooMany(Refused):
    count: int

class Main(Document, on_missing="{on_missing}"):
    {gate}
    count: int = field.public(0)

    @on.message
    def add(self, ctx: Command, amount: int = 1) -> int:
        if self.count + amount > 20:
            raise TooMany(count=self.count)
        self.count += amount
        return self.count
"""
FIELD = """
    {name}: {kind} = field.{visibility}({default})

    @on.message
    def put{name}(self, ctx: Command, value: {kind}) -> {kind}:
        former = self.{name}
        self.{name} = value
        return former
"""
GATES = ["gate = anyone", '@read.gate\n    def enter(self, who: Principal) -> bool:\n        return who == "ann@acme"']
CALLS = 40


def generate_call(random, fields):
    """A method of the typed service, and its parameters."""
    name, kind = random.choice(list(fields.items()))
    calls = [
        (f"Put{name}", {"value": random.choice(TYPES[kind][1])}),
        (f"Put{name}", {}),
        ("Add", random.choice([{}, {"amount": 5}, {"amount": 30}])),
        *((method, {}) for method in ("Read", "Watch", "Create", "Delete")),
    ]
    return random.choices(calls, weights=[6, 1, 5, 3, 1, 2, 0.5])[0]


def generate_service(random, name):
    """The files and steps of a service."""
    fields = dict(zip("abcdef", random.sample(list(TYPES), random.randint(2, len(TYPES))), strict=False))
    source = CLASS.format(on_missing=random.choice(["create", "refuse"]), gate=random.choice(GATES))
    for each, kind in fields.items():
        visibility = random.choice(["public", "public", "private"])
        source += FIELD.format(name=each, kind=kind, visibility=visibility, default=TYPES[kind][0])

    steps = [["deploy"], ["reflect"], ["generic", "Create", {}, USERS[0], {}]]
    for _ in range(CALLS):
        keys = {place: random.choice("xyz") for place in some(random, ["field", "header"], 0.2)}
        steps.append(
            [random.choice(["generic", "typed"]), *generate_call(random, fields), random.choices(USERS, [4, 1])[0], keys]
        )
    return {f"{name}.py": source}, steps
