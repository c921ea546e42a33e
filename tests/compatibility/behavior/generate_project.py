"""A generator of projects: files and packages with several classes, a project file that names some, and deployments."""

import json

from tests.compatibility.behavior.scenario import some

HEADER = "from moot import Command, Document, Principal, anyone, field, link, on, read\n"
GATES = ["gate = anyone", '@read.gate\n    def enter(self, who: Principal) -> bool:\n        return who == "ann@acme"']
CLASS = """
class {name}(Document, {options}):
    {gate}
    total: int = field.{visibility}(7)

    @on.message
    def add(self, ctx: Command) -> None:
        {statement}

    @read.export
    def amount(self) -> int:
        return self.total
"""
STATIC_FILES = ["about.html", "app.js", "dist/a.js", "lib/build/b.js", "tests/c.js", ".well-known/d.txt", ".hidden"]
SETTINGS = {"history_days": 30, "steps_max": 50_000, "page_policy": "img-src data:", "http_origins": "https://shop.example"}


def generate_class(random, name, earlier, has_page):
    """The source of a class, which may link or send to one of the `earlier` classes."""
    options = [f'space="{name.lower()}"', *some(random, ['on_missing="create"'], 0.8), *some(random, ["guests=True"], 0.2)]
    relation = random.choice(["", "", "link", "send"]) if earlier else ""
    source = CLASS.format(
        name=name,
        options=", ".join(options + ['page="static/index.html"'] * has_page),
        gate=random.choice(GATES),
        visibility=random.choice(["public", "public", "private"]),
        statement=f'ctx.send({random.choice(earlier)}.add, "k")' if relation == "send" else "self.total += 1",
    )
    return source + (f'    other = link({random.choice(earlier)}.amount, key=lambda self: "k")\n' if relation == "link" else "")


def generate_module(random, module, classes, has_page):
    """A file or package whose last class is its main one. Returns its path and its files."""
    sources = [generate_class(random, name, classes[:at], has_page and name == classes[-1]) for at, name in enumerate(classes)]
    is_package = has_page or random.random() < 0.3
    files = {}
    if len(classes) > 1 and random.random() < 0.4:
        files[f"{module}/part.py" if is_package else f"{module}_part.py"] = HEADER + sources[0]
        sources[0] = f"from {'.part' if is_package else module + '_part'} import {classes[0]}\n"
    files[f"{module}/__init__.py" if is_package else f"{module}.py"] = HEADER + "".join(sources)
    if has_page:
        files |= {f"{module}/static/{path}": path for path in ["index.html", *some(random, STATIC_FILES)]}
    return module if is_package else f"{module}.py", files


def generate_project(random, name):
    """The files and steps of a project."""
    files, entries, spaces = {}, [], []
    pages = [random.random() < probability for probability in (0.7, 0.2, 0.2)[: random.randint(1, 3)]]
    for letter, has_page in zip("abc", pages, strict=False):
        classes = [f"{name}{letter}{number}".capitalize() for number in range(random.choice([1, 1, 2, 3]))]
        path, own = generate_module(random, name + letter, classes, has_page)
        selects = random.random() < (0.9 if len(classes) > 1 else 0.3)
        entries += [f"{path}:{each}" for each in [classes[-1], *some(random, classes[:-1], 0.3)]] if selects else [path]
        spaces.append(classes[-1].lower())
        files |= own

    lines = ["[tool.moot]", f'document = "{entries[0]}"', f"spaces = {json.dumps(entries[1:])}"]
    lines += some(random, ['owner = "an unknown key"'], 0.2)
    for table in some(random, ["settings", *(f"settings.{space}" for space in spaces)], 0.25):
        declared = some(random, [*SETTINGS.items(), ("page_spaces", random.choice([[], spaces[:1]]))], 0.4)
        lines += [f"[tool.moot.{table}]", *(f"{key} = {json.dumps(value)}" for key, value in declared)]
    files["pyproject.toml"] = "\n".join(lines)

    steps = [["deploy", any(pages)]]
    if random.random() < 0.4:
        steps += [["configure", random.choice(spaces), random.choice(["history_days=7", "steps_max=9000"])], ["deploy", False]]
    return files, steps + [["browse", ["", *STATIC_FILES]]] * any(pages)
