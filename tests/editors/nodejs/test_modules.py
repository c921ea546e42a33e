"""Tests how a worker's process loads modules. In each project, workers.ts computes a `result` of 42."""

import asyncio
from pathlib import Path

import pytest

from cluster.foundation.command_errors import WrongUsage
from cluster.tools.projects.node_workers import NodeWorkers
from cluster.tools.projects.npm_package import NAME, write_package
from tests.foreign.packages import install
from tests.seeds import thinned

pytestmark = pytest.mark.slow

EDITORS = Path(__file__).parents[1]
FILES = {
    "tsconfig.json": '{"compilerOptions": {"paths": {"@/*": ["./lib/*"]}}}',
    "lib/index.ts": "export const n: number = 42; export const state = { n: 0 }; export interface Shape {}",
    "lib/data.json": '{"n": 42}',
    "lib/data.txt": "42",
    "lib/plain.js": 'export { n } from "./index";',
    "lib/barrel.ts": 'export { n, Shape } from ".";',
    "lib/meta.ts": "export const { url } = import.meta;",
    "lib/client.cjs": 'exports.n = require(require("node:path").join(__dirname, "data.json")).n;',
    "lib/optional.js": 'exports.n = 42; exports.later = () => require("./missing.node");',
    "lib/typed.cts": 'const path = require("node:path"); exports.n = path.basename("/42") as string;',
    "lib/opaque.cjs": "Object.assign(exports, { n: 42 });",
    "lib/babel.js": "exports.__esModule = true; exports.default = 42;",
    "lib/mixed.cjs": 'exports.n = require("@/index").n;',
    "lib/plugin.ts": 'import { state } from "@/index"; state.n = 42;',
    "lib/plugins.ts": "export const add = (name: string) => import(name);",
    "lib/thread.ts": 'import { parentPort } from "node:worker_threads"; import { n } from "."; parentPort!.postMessage(n);',
    "lib/hen.ts": 'export { n } from "./egg"; export enum Size { Large = 42 }',
    "lib/egg.ts": 'import { Size } from "./hen"; export const n = Size.Large;',
    "lib/settings.ts": 'import { state } from "."; state.n = await new Promise((done) => setImmediate(done, 42));',
    "lib/configured.ts": 'import { state } from "."; export const n = state.n;',
    "pure/package.json": '{"type": "module", "sideEffects": false}',
    "pure/index.ts": 'export * from "../lib"; export * from "./theme";',
    "pure/theme.ts": "export const width = window.innerWidth;",
    "pure/register.ts": 'import { state } from "../lib"; state.n = 42;',
    "lib/nested.ts": 'export { n } from "inner";',
    "lib/node_modules/inner/index.js": "exports.n = 42;",
    "lib/pinned.ts": 'export { n } from "@both/versions/index.js";',
    "lib/node_modules/@both/versions/index.js": "exports.n = 42;",
    "node_modules/@both/versions/index.js": "exports.n = 0;",
    "lib/paused.ts": "await null; export {};",
    "lib/annotated.ts": "const make = () => process.cwd(); export const unused = /* @__PURE__ */ make();",
    "lib/lazy.cjs": 'exports.load = () => import("./plugin.ts");',
    "lib/builtin.ts": 'import "fs"; import "ws"; export { n } from "./configured";',
    "plugins/answer.ts": "export const n: number = 42;",
    "pure/page.ts": 'export * from "../lib"; export * from "./widgets";',
    "pure/widgets.ts": 'import { n } from "@both/versions"; export const widget = import(window.name + n);',
    "pure/node_modules/@both/versions/index.js": "exports.n = 1;",
    "shared/package.json": '{"type": "module", "exports": "./index.ts"}',
    "shared/index.ts": 'export { n } from "./value.js";',
    "shared/value.ts": "export const n: number = 42;",
}
AS_IN_NODEJS = {
    "commonjs": 'import { n as result } from "./lib/client.cjs";',
    "optional_addon": 'import { n as result } from "./lib/optional.js";',
    "typed_commonjs": 'import { n as result } from "./lib/typed.cts";',
    "workspace": 'import { n as result } from "shared";',
    "nearest_package": 'import { n as result } from "./lib/nested";',
    "one_instance": """
        import { state } from "./lib"; import { add } from "./lib/plugins";
        await add("./plugin.ts"); const result = state.n;""",
    "one_instance_after_await": """
        import { state } from "./lib"; import { add } from "./lib/plugins"; import "./lib/settings";
        state.n = 0; await add("./plugin.ts"); const result = state.n;""",
    "nearest_package_despite_await": 'import "./lib/paused"; import { n as result } from "./lib/pinned";',
    "one_instance_despite_unused_code": """
        import "./lib/annotated"; import { state } from "./lib"; import { add } from "./lib/plugins";
        await add(new URL("./lib/plugin.ts", import.meta.url).href); const result = state.n;""",
    "one_instance_from_commonjs_despite_await": """
        import "./lib/paused"; import { state } from "./lib"; import { load } from "./lib/lazy.cjs";
        await load(); const result = state.n;""",
    "computed_name_despite_await": """
        import "./lib/paused"; import "./lib";
        const name = "answer", result = (await import(`./plugins/${name}`)).n;""",
    "computed_javascript_name_despite_await": """
        import "./lib/paused"; import "./lib";
        const name = "answer", result = (await import(`./plugins/${name}.js`)).n;""",
    "imported_for_its_effects": 'import "./pure/register"; import { state } from "./lib"; const result = state.n;',
    "thread": """
        import { once } from "node:events"; import { Worker } from "node:worker_threads";
        const [result] = await once(new Worker(new URL("./lib/thread.ts", import.meta.url)), "message");""",
    "from_a_bundle": """
        import { n as a } from "./lib/barrel"; import { n as b } from "./lib/client.cjs"; import { n as c } from "shared";
        const result = a & b & c;""",
}
AS_IN_A_BUNDLE = {
    "paths_and_data": """
        import { n as a } from "@/plain"; import { n as b } from "./lib/data.json"; import c from "./lib/data.txt";
        import d from "@/data.json" with { type: "json" };
        const name = "data", result = a & b & c & d.n & (await import(`./lib/${name}.json`)).n;""",
    "exported_type": """
        import { url } from "./lib/meta";
        const result = url === import.meta.url.replace("workers.ts", "lib/meta.ts") && (await import("./lib/barrel")).n;""",
    "opaque_name": 'import { n as result } from "./lib/opaque.cjs";',
    "opaque_namespace": 'import * as all from "./lib/opaque.cjs"; const result = all.n;',
    "computed_commonjs": 'const end = "que", result = (await import(`./lib/opa${end}.cjs`)).n;',
    "default_export": 'import result from "./lib/babel";',
    "require_in_a_module": 'const result = require("./lib/data.json").n;',
    "required_typescript": 'import { n as result } from "./lib/mixed.cjs";',
    "after_await": 'import "./lib/settings"; import { n as result } from "./lib/configured";',
    "unused_module": 'import { n as result } from "./pure";',
    "cycle": 'import { n as result } from "./lib/hen";',
    "after_await_with_packages_and_a_pattern": """
        import "./lib/settings"; import { n } from "./lib/builtin";
        const name = "answer", result = n & (await import(`./plugins/${name}.ts`)).n;""",
    "unused_module_that_resolves_differently": 'import { n as result } from "./pure/page";',
}
WORKERS = AS_IN_NODEJS | AS_IN_A_BUNDLE


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    install(EDITORS)
    folder = tmp_path_factory.mktemp("modules")
    write_package(folder / "node_modules" / NAME)
    for name, source in FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(source)
    for package in (EDITORS / "node_modules" / "ws", EDITORS / "node_modules" / "esbuild", folder / "shared"):
        (folder / "node_modules" / package.name).symlink_to(package)
    return folder


def error_of(project, source):
    (project / "workers.ts").write_text(source)
    workers = NodeWorkers(project / "workers.ts", [], 1, access=pytest.fail, loaded=pytest.fail, report=pytest.fail)
    with pytest.raises(WrongUsage) as raised:
        asyncio.run(workers.run(asyncio.Event()))
    return str(raised.value)


@pytest.mark.parametrize("name", [*AS_IN_NODEJS, *thinned(AS_IN_A_BUNDLE, 4)])
def test_a_worker_loads(project, name):
    error = error_of(project, WORKERS[name] + "export {}; throw new Error(`result ${result}`);")
    assert "result 42\n" in error
    assert "workers.ts:" in error, "a stack trace names the source"


@pytest.mark.parametrize(("source", "cause"), [("export const a = ;", "workers.ts:1"), ('import "./absent";', "absent")])
def test_an_error_names_its_cause(project, source, cause):
    assert cause in error_of(project, source)
