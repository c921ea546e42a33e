"""Tests that docs/architecture.md gives the right sizes for the core's files, and that optional packages are marked."""

import re
import tomllib

from tests.project.checkout import ROOT

CORE = (ROOT / "docs" / "architecture.md").read_text().partition("## The core\n")[2].partition("\n## ")[0]


def test_the_files_of_the_core_have_about_the_stated_size():
    stated = {name: int(lines.replace(",", "")) for name, lines in re.findall(r"`(\S+\.py)` \| ([\d,]+) \|", CORE)}
    assert len(stated) == CORE.count(".py`") > 0, "every file has a size"

    actual = {name: (ROOT / "cluster" / name).read_text().count("\n") for name in stated}
    assert {name: lines for name, lines in actual.items() if abs(stated[name] - lines) > 0.2 * lines} == {}


def is_marked_optional(module):
    *parents, name = module.split(".")
    listing = ROOT.joinpath(*parents, "__init__.py").read_text()
    return re.search(rf"^{name}(/|\.py) +\(optional\)", listing, re.MULTILINE) is not None


def test_the_module_lists_mark_what_the_import_contract_makes_optional():
    contracts = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (optional,) = [contract for contract in contracts if contract.get("id") == "optional"]
    assert [module for module in optional["protected_modules"] if not is_marked_optional(module)] == []
