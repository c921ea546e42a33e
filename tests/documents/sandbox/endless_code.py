"""Document code that never ends by itself."""

from __future__ import annotations

# A loop around an expensive operation runs a few times as many rounds as the budget pays for. If the operation were charged too
# little, the loop would finish, whereas `while True` would still use up the budget, only later.
WITHOUT_END = {
    "loop": "while True:\n    pass",
    "loop that continues": "while True:\n    continue",
    "for over range": "for number in range(10**18):\n    pass",
    "nested loops": "for a in range(10**4):\n    for b in range(10**4):\n        pass",
    "comprehension": "[number for number in range(10**18)]",
    "nested comprehension": "[a for a in range(10**6) for b in range(10**6)]",
    "comprehension without a result": "[a for a in range(10**18) if False]",
    "generator": "sum(number for number in range(10**18))",
    "dictionary comprehension": "{number: number for number in range(10**18)}",
    "set comprehension": "{number for number in range(10**18)}",
    "list of range": "list(range(10**12))",
    "tuple of range": "tuple(range(10**12))",
    "sum of range": "sum(range(10**12))",
    "max of range": "max(range(10**12))",
    "sorted range": "sorted(range(10**9))",
    "any of range": "any(range(0, 1)) or any(0 for number in range(10**12))",
    "set of range": "set(range(10**12))",
    "dictionary from keys": "dict.fromkeys(range(10**12))",
    "star in a display": "[*range(10**12)]",
    "star in a call": "print(*range(10**12))",
    "star in an assignment": "first, *rest = range(10**12)",
    "list times number": "[0] * 10**12",
    "list times number in place": "xs = [0]\nxs *= 10**12",
    "number times list": "10**12 * [0]",
    "string times number": "'x' * 10**12",
    "bytes of a length": "bytes(10**12)",
    "bytes times number": "b'x' * 10**12",
    "string doubling": "text = 'x'\nwhile True:\n    text = text + text",
    "string doubling in place": "text = 'x'\nwhile True:\n    text += text",
    "list doubling": "xs = [1]\nwhile True:\n    xs += xs",
    "list doubling by extend": "xs = [1]\nwhile True:\n    xs.extend(xs)",
    "list doubling by slice": "xs = [1]\nwhile True:\n    xs[0:0] = xs",
    "list growth while iterating": "xs = [1]\nfor x in xs:\n    xs.append(x)",
    "comprehension that grows its source": "xs = [1]\n[xs.append(x) for x in xs]",
    "f-string width": "f'{1:1000000000000}'",
    "f-string computed width": "width = 10**12\nf'{1:{width}}'",
    "f-string precision": "f'{1.5:.999999999}'",
    "f-string of one string many times": "text = 'x' * 100000\nwhile True:\n    text = f'{text}{text}'",
    "percent width": "'%1000000000000d' % 1",
    "format width": "'{:1000000000000}'.format(1)",
    "format computed width": "'{:{}}'.format(1, 10**12)",
    "ljust": "'x'.ljust(10**12)",
    "zfill": "'1'.zfill(10**12)",
    "center unbound": "str.center('x', 10**12)",
    "center through a variable": "pad = 'x'.center\npad(10**12)",
    "center through map": "list(map('x'.center, [10**12]))",
    "expandtabs": "'\\t'.expandtabs(10**12)",
    "replace": "'x' .join([''] * 100000).replace('x', 'y' * 100000)",
    "join": "('x' * 100000).join([''] * 100000)",
    "join of range": "','.join(str(number) for number in range(10**12))",
    "to_bytes": "(1).to_bytes(10**12, 'big')",
    "sort again and again": "xs = list(range(100000))\nfor _ in range(10):\n    xs.sort(key=lambda x: -x)",
    "search again and again": "xs = list(range(100000))\nfor _ in range(50):\n    10**9 in xs",
    "count again and again": "xs = [0] * 1000000\nfor _ in range(10):\n    xs.count(1)",
    "insert in front again and again": "xs = [0] * 1000000\nfor _ in range(200):\n    xs.insert(0, 1)",
    "pop in front again and again": "xs = [0] * 1000000\nfor _ in range(200):\n    xs.pop(0)\n    xs.append(1)",
    "delete in front again and again": "xs = [0] * 1000000\nfor _ in range(200):\n    del xs[0]\n    xs.append(1)",
    "copy by slice": "xs = [0] * 1000000\nfor _ in range(20):\n    ys = xs[:]",
    "compare again and again": "a = [0] * 1000000\nb = [0] * 1000000\nfor _ in range(10):\n    a == b",
    "strings compared in a search": "a = 'x' * 1000000\nxs = [a + 'y'] * 1000000\na + 'z' in xs",
    "dictionary merged again and again": "d = {n: n for n in range(10000)}\nfor _ in range(1000):\n    e = d | d",
    "reversed copy": "xs = [0] * 1000000\nfor _ in range(10):\n    list(reversed(xs))",
    "int of text again and again": "text = '1' * 600\nfor _ in range(30000):\n    int(text)",
    "text of int again and again": "n = 10**600\nfor _ in range(200000):\n    str(n)",
    "multiply again and again": "n = 10**300\nfor _ in range(100000):\n    n * n",
    "decimal functions": (
        "from decimal import Decimal\nd = Decimal('1.23456789012345678901')\nfor _ in range(10000):\n    d.ln()"
    ),
    "decimal powers": (
        "from decimal import Decimal\nd = Decimal('1.23456789012345678901')\nfor _ in range(30000):\n    d ** 999"
    ),
    "long decimals": "from decimal import Decimal\nd = Decimal('9' * 1000)\nwhile True:\n    d / d",
    "long divisions": "n = 3 ** 1200\nm = 7 ** 300\nwhile True:\n    n // m",
    "modular powers": "n = 3 ** 1200\nm = 7 ** 700\nfor _ in range(20):\n    pow(n, n, m)",
    "modular inverses": "n = 2 ** 2047 - 1\nm = 3 ** 1290\nfor _ in range(4000):\n    pow(n, -1, m)",
    "statistics of decimals": (
        "from decimal import Decimal; from statistics import stdev\nfar = [Decimal('1e600'), Decimal('1e-600')]\n"
        "for _ in range(6000):\n    stdev(far)"
    ),
    "itertools count": "from itertools import count\nfor n in count():\n    pass",
    "itertools product": "from itertools import product\nlist(product(range(10), repeat=30))",
    "itertools permutations": "from itertools import permutations\nlist(permutations(range(20)))",
    "zip of itself": "list(zip(range(10**12), range(10**12)))",
    "enumerate": "list(enumerate(range(10**12)))",
    "map": "list(map(str, range(10**12)))",
    "filter": "list(filter(None, range(10**12)))",
    "exponential sharing, compared": "a = [1]\nb = [1]\nfor n in range(60):\n    a = [a, a]\n    b = [b, b]\na == b",
    "exponential sharing, shown": "a = [1]\nfor n in range(60):\n    a = [a, a]\nstr(a)",
    "text field growth": "for _ in range(5000):\n    self.title = self.title + 'x' * 1000",
    "print": "for _ in range(10000):\n    print('x' * 1000)",
    "nested quantifiers": "while True:\n    'a,b,c'.split(',')",
    "match star": "xs = [0] * 1000000\nfor _ in range(20):\n    match xs:\n        case [first, *rest]:\n            pass",
    "shuffle": "xs = list(range(100000))\nfor _ in range(10):\n    ctx.random.shuffle(xs)",
    "random bytes": "ctx.random.bytes(10**12)",
    "text that is cut before its position": (
        "from io import StringIO\ntext = StringIO()\ntext.write('x' * 10**6)\n"
        "for _ in range(20):\n    text.seek(0, 2)\n    text.truncate(0)\n    text.write('x')"
    ),
    "long text that is no member": (
        "from enum import Enum\ntext, Suit = 'x' * 10**6, Enum('Suit', 'HEART')\n"
        "for _ in range(20):\n    try:\n        Suit(text)\n    except ValueError:\n        pass"
    ),
    "long text that is no date": (
        "from contextlib import suppress; from datetime import date\ntext = 'x' * 10**6\n"
        "for _ in range(20):\n    with suppress(ValueError):\n        date.fromisoformat(text)"
    ),
    "short lines": "from io import StringIO\nfor _ in range(5):\n    StringIO('\\n' * 10**6).readlines()",
    "short texts": "from io import StringIO\ntexts = [''] * 10**6\nfor _ in range(5):\n    StringIO().writelines(texts)",
    "short rows": (
        "from csv import writer; from io import StringIO\nrows = [[]] * 10**6\n"
        "for _ in range(2):\n    writer(StringIO()).writerows(rows)"
    ),
    "merge of many": "from heapq import merge\nrows = [[]] * 10**4\nfor _ in range(100):\n    list(merge(*rows))",
    "rows with long names": (
        "from csv import DictReader\nname = tuple(range(10**5))\nlist(DictReader((str(n) for n in range(50)), [name]))"
    ),
    "written rows with long names": (
        "from csv import DictWriter; from io import StringIO\nname = tuple(range(10**5))\n"
        "table = DictWriter(StringIO(), [name])\nfor _ in range(20):\n    table.writerow({})"
    ),
}
LONG_TEXT = """
text = '-' * 1_000_000
for _ in range(100):
    try:
        {}
    except Exception:
        pass
"""


WITHOUT_END |= {
    f"{call} of long text": f"from {module} import {call.partition('(')[0].partition('.')[0]}{LONG_TEXT.format(call)}"
    for module, call in (
        ("uuid", "UUID(text)"),
        ("uuid", "UUID(hex=text)"),
        ("cluster", "Text(text)"),
        ("cluster", "OrderedSet(text)"),
    )
}


WITHOUT_END |= {
    f"{change} for long sets": (
        f"xs = list(range(60000))\na, b = OrderedSet(xs), OrderedSet(xs)\nfor _ in range(100):\n    {change}"
    )
    for change in ("a.update(xs)", "a |= b", "a &= b", "a -= b", "a ^= b", "a - b", "b - xs", "xs - a", "a & xs")
}


WITHOUT_END |= {
    f"{kind}.fromkeys": (
        f"from collections import {kind}\nxs = list(range(60000))\nfor _ in range(200):\n    {kind}.fromkeys(xs)"
    )
    for kind in ("OrderedDict", "defaultdict")
}


def imports_and_body(name: str) -> tuple[str, str]:
    """The two parts of a handler in `WITHOUT_END`. Its first line may hold imports, which belong at the top of the module."""
    first, _, rest = WITHOUT_END[name].partition("\n")
    return (first, rest) if first.startswith("from ") else ("", WITHOUT_END[name])
