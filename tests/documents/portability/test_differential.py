"""Tests that every call available to document code has the same outcome on every supported Python, and in released formats.

probes.py generates the calls. Each interpreter reports the attributes and keywords that it has, and all are probed with the
union, so whatever a Python adds is tried on the others too. CI compares new code under two Pythons, and calls every name with a
fixed share of the arguments.
"""

import functools
import json
import os
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from cluster.documents.deploy.bundle import FORMAT
from tests.pythons import OTHERS, OWN, ROOT, interpreter
from tests.seeds import extended, first_seed, fuzz_seed, share
from tests.upgrade.release import packed, unpacked

pytestmark = pytest.mark.slow

PROBES = Path(__file__).with_name("probes.py")
RELEASED_FORMAT = 3
NEVER_STABLE = re.compile(r"__members__, .*(keys|items)\(\)|( |%20)at( |%20)0x|^\(date\)\.replace\(datetime\.max\):")
"""Outcomes of released formats that differ between processes: a set in hash order, an address, or uninitialized memory."""
NOT_WHOLE = re.compile(r" in (?!\d+$)\S+$")
"""Steps that are no integer, which releases before 0.5 counted for arguments of the wrong type."""
NOT_EMULATED = re.compile(
    r"""<(builtin_function_or_method|function|method)>   # the text of a method that Moot replaces
    | \ with\ .*(typing\.|\ \|\ ) | ^program:.*typing\.     # annotations as values
    | \bmro\b                                             # the bases of a class
    # only the steps of an operation on a decimal and a function, which includes the constructors that Moot replaces
    | ^(?=.*Decimal) (?=.*\b(double|lambda|str\.upper|dict\.keys|int|float|list|tuple|set|frozenset)\b)
      .*:\ (?P<error>raises\ TypeError.*)\ in\ \d+\ versus\ (?P=error)\ in\ \d+$
    | ^format.*(\\[uU]|\.0\d).*Decimal                    # unusual format specifications for a decimal
    | \\U00010d40                                         # a digit of Unicode 16
    | \.(pop|move_to_end)\(Pair                           # a named tuple as the argument of a KeyError
    """,
    re.VERBOSE,
)
"""Where released formats on Python 3.14 differ from every earlier Python. docs/internals/formats.md lists them."""


def probes(python, *arguments, known="", code=ROOT):
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONUNBUFFERED"}
    done = subprocess.run([python, PROBES, *arguments], input=known, cwd=code, env=environment, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module", params=[8, extended(1)] if fuzz_seed() is None else [1], ids="one_in_{}".format)
def outcomes(request):
    """A function that gives the outcome of each probe, by its expression."""
    one_in = request.param
    known = {"attributes": defaultdict(set), "keywords": defaultdict(set)}
    for version in (OWN, *OTHERS):
        for part, found in json.loads(probes(interpreter(version), "names")).items():
            for name, members in found.items():
                known[part][name].update(members)
    union = json.dumps(known, default=sorted, sort_keys=False)

    @functools.lru_cache(3)
    def run(version, format, seed, code=ROOT):
        printed = probes(interpreter(version), "run", str(format), str(seed), str(one_in), known=union, code=code)
        lines = printed.split("\n")[:-1]
        assert len(lines) > (250_000 if one_in == 1 else 60_000)
        return dict(line.split("\t", 1) for line in lines)

    return run


def differences(ours, theirs, *ignored):
    """The first probes that both runs have, with different outcomes."""
    found = (
        f"{probe}: {ours[probe]} versus {theirs[probe]}" for probe in ours if theirs.get(probe, ours[probe]) != ours[probe]
    )
    return [line for line in found if not any(pattern.search(line) for pattern in ignored)][:20]


@pytest.mark.parametrize("version", share(OTHERS[::-1], 1))
def test_new_code_has_the_same_outcomes_under_another_python(outcomes, version):
    ours, theirs = (outcomes(each, FORMAT, first_seed()) for each in (OWN, version))
    assert differences(ours, theirs) == []
    assert [probe for probe, outcome in ours.items() if NOT_WHOLE.search(outcome)][:20] == []
    assert sorted(ours.keys() ^ theirs.keys())[:20] == []


@pytest.mark.extended
def test_released_code_has_the_outcomes_of_its_release(outcomes, request):
    (release,) = [each for each in packed() if each.version == "0.3.0"]
    code = unpacked(release, Path(request.config.cache.mkdir("releases")))
    version = OWN if sys.version_info < (3, 14) else "3.13"
    today, then = outcomes(version, RELEASED_FORMAT, 1), outcomes(version, RELEASED_FORMAT, 1, code=code)
    assert differences(today, then, NEVER_STABLE, NOT_WHOLE) == []


@pytest.mark.extended
def test_released_code_on_python_3_14_has_the_outcomes_of_an_earlier_python(outcomes):
    oldest, before, newest = (outcomes(version, RELEASED_FORMAT, 1) for version in ("3.11", "3.13", "3.14"))
    assert differences(oldest, before, NEVER_STABLE), "the probes find what differed between the Pythons of that release"
    unlike_oldest = {probe: outcome for probe, outcome in newest.items() if oldest.get(probe) != outcome}
    assert differences(unlike_oldest, before, NEVER_STABLE, NOT_EMULATED) == []
