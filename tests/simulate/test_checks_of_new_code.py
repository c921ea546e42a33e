"""Tests that the test kit applies the checks of a deployment, also to a class that it deploys only because another uses it."""

import pytest

from cluster.errors import InvalidBundle
from cluster.simulate import load

SOURCE = """
from moot import Command, Document, Principal, anyone, field, on, read

class Bank(Document):
    gate = anyone

    @read.policy(shared_with="till")
    def is_owner(self, who: Principal) -> bool:
        return False

    @on.message(allow=is_owner)
    def reset(self, ctx: Command) -> None:
        pass

class Till(Document):
    gate = anyone
    bank: str = field.public("main")
    is_owner = read.policy_of(Bank.is_owner, key="bank")

    @on.message
    def close(self, ctx: Command) -> None:
        ctx.send(Bank.reset, self.bank)
"""


@pytest.mark.parametrize(
    ("old", "new", "code"),
    [
        ("    @on.message(allow", "    @on.http('/reset')\n    @on.message(allow", "dropped-policy"),
        ('shared_with="till"', 'shared_with="tills"', "policy-of"),
    ],
)
def test_a_simulation_rejects_what_a_node_would(tmp_path, old, new, code):
    (tmp_path / "shop.py").write_text(SOURCE.replace(old, new))
    with pytest.raises(InvalidBundle, match=f": {code}: "):
        load(tmp_path / "shop.py:Till").simulate().visitor("ann@acme").close()
