"""A generator of TypeScript workers, whose modules record the order in which they run and the values that they see."""

import json

from tests.compatibility.behavior.scenario import some

PAUSE = "await new Promise((done) => setImmediate(done));"
LEAVES = {
    "data.json": '{"n": 3}',
    "common.cjs": "exports.n = 4;",
    "opaque.cjs": "Object.assign(exports, { n: 5 });",
    "shared/index.ts": 'export * from "./price"; export * from "./theme";',
}
"""The modules that import none of the generated ones."""
SHARED = {
    "shared/package.json": '{"type": "module", "sideEffects": false}',
    "shared/price.ts": "export const n: number = 6;",
    "shared/theme.ts": "export const width = window.innerWidth;",
}


def generate_module(random, name, imported, may_pause):
    """The source of a module that imports these files, in any order."""
    imported = random.sample(imported, len(imported))
    lines = []
    for number, file in enumerate(imported):
        specifier = random.choice([file, file.removesuffix(".ts")])
        lines.append(f'import {{ n as n{number} }} from "./{specifier}";')
    lines += some(random, [PAUSE] * may_pause, 0.4)
    total = " + ".join(["1", *(f"n{number}" for number in range(len(imported)))])
    return "\n".join([*lines, f"export const n: number = {total};", f"(globalThis.ran ??= []).push(`{name}=${{n}}`);"])


def generate_worker(random):
    """The files of a project. Its workers.ts reports the record by throwing it."""
    files = {"package.json": json.dumps({"type": "module"}), **LEAVES, **SHARED}
    leaves = some(random, LEAVES, 0.3)
    may_pause = random.random() < 0.6
    modules = []
    for number in range(random.randint(2, 5)):
        name = f"m{number}.ts"
        files[name] = generate_module(random, name, some(random, modules + leaves, 0.4), may_pause)
        modules.append(name)
    entry = generate_module(random, "workers.ts", modules + leaves, may_pause)
    return files | {"workers.ts": entry + "\nthrow new Error(`ran ${globalThis.ran}`);"}
