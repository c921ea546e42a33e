#!/usr/bin/env node
// Builds a TypeScript document: `node build.js DIRECTORY`. The directory's package.json names the source file, for example
// "moot": {"document": "tally.ts"}. `moot dev` and `moot space deploy` run this script automatically. It does not check types:
// use `tsc` for that.
//
// The output in build/ is what gets deployed: the program, its manifest, source maps for both, and static/ with the compiled page
// scripts. Several tests may build concurrently, so each file is replaced atomically.

import buffer from "node:buffer";
import { existsSync, mkdirSync, readFileSync, readdirSync, realpathSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createRequire } from "node:module";
import { basename, dirname, extname, join, relative } from "node:path";
import { pathToFileURL } from "node:url";
import vm from "node:vm";

import { Description, Wrong } from "./describe.js";
import { guarded } from "./guards.js";
import { Lint } from "./lint.js";
import { Places } from "./places.js";
import { nodesOf } from "./syntax.js";

const LIBRARY = import.meta.dirname;
const TARGET = "build";
const MANIFEST = "document.json";
const PAGE = "static/index.html";
const BEGIN_MS_MAX = 10_000;
/** What nodes can run, and what browsers can. */
const NODE = "es2023", BROWSER = "es2022";

async function build(folder) {
  if (LIBRARY === undefined) throw new Wrong(`TypeScript documents require Node.js 20.11 or later, but this is ${process.version}`);
  const named = packageOf(folder).moot?.document;
  if (typeof named !== "string") throw new Wrong('package.json: no document is specified; add, for example, "moot": {"document": "tally.ts"}');
  if (!existsSync(join(folder, named))) throw new Wrong(`package.json: the document file ${named} does not exist`);
  const bundle = await bundler(folder), stem = basename(named, extname(named)), program = `${stem}.js`;
  const made = async (others) => {
    const { text, map } = await compiled(bundle, join(folder, named), others, program);
    const places = new Places(join(folder, TARGET), program, map);
    return { text, map, places, ...evaluated(text, program, places) };
  };
  const alone = await made([]), others = imported(alone.module, alone.places);
  const { text, map, places, ...loaded } = others.length > 0 ? await made(others) : alone;
  const tree = await parsed(text), nodes = [...nodesOf(tree)].filter(({ loc }) => places.inAuthorsCode(loc.start));
  const { manifest, parts, audiences } = described({ ...loaded, tree, nodes }, places, {
    document: stem.split(/[^A-Za-z0-9]+/).map((word) => word.charAt(0).toUpperCase() + word.slice(1)).join(""),
    module: program,
    ...(text.includes('mootRead("-zone"') && { time_zones: true }), // esbuild drops zones.js unless the document uses it
    ...(existsSync(join(folder, PAGE)) && { page: PAGE }),
  });
  const deployed = guarded(text, map, nodes); // only now, because policies are compiled from their own text
  evaluated(deployed.text, program, new Places(join(folder, TARGET), program, deployed.map));
  const written = `${JSON.stringify(manifest, null, 2)}\n`;
  replace(join(folder, TARGET), new Map([
    ...(await staticFiles(bundle, folder)),
    [program, `${deployed.text}Object.assign(program.handle.audiences, ${JSON.stringify(audiences)});\nprogram.handle;\n`],
    [`${program}.map`, JSON.stringify(deployed.map)],
    [`${MANIFEST}.map`, JSON.stringify(places.mapOf(written, parts))],
    [MANIFEST, written], // last, because whoever sees it takes the others too
  ]));
}

function packageOf(folder) {
  try {
    return JSON.parse(new TextDecoder().decode(readFileSync(join(folder, "package.json")))); // this drops the mark that Windows writes
  } catch (error) {
    throw error instanceof SyntaxError ? new Wrong("package.json: the file is not valid UTF-8 JSON") : error;
  }
}

/** A plugin that refuses the author's sources in other encodings. esbuild would put other letters into their texts, and say nothing. */
const onlyUtf8 = {
  name: "encoding",
  setup: (build) =>
    build.onLoad({ filter: /\.[cmCM]?[jtJT][sS][xX]?$/, namespace: "file" }, ({ path }) => {
      if (path.includes("/node_modules/") || buffer.isUtf8(readFileSync(path))) return undefined;
      return { errors: [{ text: `${relative(build.initialOptions.absWorkingDir, path)} is not valid UTF-8: save it with that encoding` }] };
    }),
};

/** A plugin that loads files such as BOOK.TS. esbuild knows only lower-case extensions. */
const anyCase = {
  name: "extension",
  setup: (build) =>
    build.onLoad({ filter: /\.\w*[A-Z]\w*$/, namespace: "file" }, ({ path }) => {
      const loader = /\.[cm]?([jt]sx?|json|css)$/.exec(path.toLowerCase())?.[1];
      return loader && { loader, contents: readFileSync(path) };
    }),
};

/** The function `build` of the project's esbuild. What that refuses is printed by itself. */
async function bundler(folder) {
  let found;
  try {
    found = createRequire(join(folder, "package.json")).resolve("esbuild");
  } catch {
    throw new Wrong("esbuild is missing: npm install --save-dev esbuild");
  }
  const esbuild = await import(pathToFileURL(found));
  const always = { bundle: true, write: false, sourcesContent: false, charset: "utf8", logLevel: "error", absWorkingDir: folder };
  return (options) =>
    esbuild.build({ ...always, ...options, plugins: [onlyUtf8, anyCase, ...(options.plugins ?? [])] }).catch((error) => {
      throw error.errors === undefined ? error : new Wrong("");
    });
}

/** The syntax tree of a program. */
async function parsed(text) {
  const { parse } = await import("acorn").catch(() => {
    throw new Wrong("acorn, which moot-client depends on, is missing: npm install");
  });
  return parse(text, { ecmaVersion: "latest", locations: true });
}

/** The files of other documents that the author's has imported, with their spaces. Only who has a whole file knows the names of its
    messages and exports. */
function imported(module, places) {
  const documents = [...places.parts()].filter((part) => part.kind === "document" && !Object.values(module).includes(part));
  return documents.map((part) => {
    const file = places.file(part);
    return { file, space: part.space ?? basename(file, extname(file)).replace(/[^A-Za-z0-9]/g, "").toLowerCase() };
  });
}

/** The program as one script, whose value is the function that nodes call, and its source map. */
async function compiled(bundle, source, others, program) {
  const imports = others.map(({ file }, at) => `import * as other${at} from ${JSON.stringify(file)};`);
  const contents = `import { handler } from "./handle.js";
    import * as module from ${JSON.stringify(source)};
    ${imports.join("\n")}
    export const handle = handler(module, {${others.map(({ space }, at) => `${JSON.stringify(space)}: other${at}`)}});`;
  const options = {
    stdin: { contents, resolveDir: LIBRARY, sourcefile: join(LIBRARY, "program.js") },
    outfile: join(TARGET, program),
    format: "iife",
    globalName: "program",
    footer: { js: "program.handle;" },
    target: NODE,
    sourcemap: "external",
  };
  const output = async (callsIt) => {
    const define = { "globalThis.mootCallsHasOwnProperty": `${callsIt}` };
    const { outputFiles } = await bundle({ ...options, define });
    const [map, text] = ["map", "js"].map((suffix) => outputFiles.find(({ path }) => path.endsWith(`.${suffix}`)).text);
    return { text, map: JSON.parse(map) };
  };
  const plain = await output(false);
  return /\bhasOwnProperty("\])?(\?\.)?\(/.test(plain.text) ? output(true) : plain; // see DICTIONARY in values.js
}

/** Run the program as a node does, without anything around it. Returns the exports of the author's file, in their order, the
    parts of other documents, the wrong options, and `outer`, which gives the value of a name that policies use. */
function evaluated(text, program, places) {
  const mootDeclared = (part) => places.note(part, new Error().stack);
  const wrongOptions = [];
  const mootWrongOption = (reason) => wrongOptions.push({ ...places.inStack(new Error().stack), reason });
  const globals = vm.createContext({ mootDeclared, mootWrongOption, Intl: undefined, WebAssembly: undefined });
  try {
    // All files are in one function, and esbuild lets no inner name hide one of theirs. Lines and columns stay as the map has them.
    const end = text.lastIndexOf("})();"), last = text.lastIndexOf("return ", end);
    const opened = `${text.slice(0, last)}globalThis.mootOuter = (mootName) => eval(mootName); ${text.slice(last)}`;
    const { module, elsewhere } = vm.runInContext(opened, globals, { filename: program, timeout: BEGIN_MS_MAX });
    const order = [...places.parts()], at = ([, part]) => order.indexOf(part);
    const sorted = Object.fromEntries(Object.entries(module).sort((one, other) => at(one) - at(other)));
    return { module: sorted, elsewhere, wrongOptions, outer: globals.mootOuter };
  } catch (error) {
    throw new Wrong(`${places.thrown(error)}: ${error.message ?? error}`);
  }
}

function described(loaded, places, file) {
  const { module, elsewhere, wrongOptions, outer, tree, nodes } = loaded;
  const findings = wrongOptions.map((option) => `${places.shown(option)}: ${option.reason}`);
  const description = new Description(loaded, file, (part, reason) => findings.push(`${places.of(part)}: ${reason}`));
  for (const part of places.parts()) {
    const isOwn = part.kind === "role" ? !elsewhere.has(part) : part.document === description.document;
    if (isOwn && !Object.values(module).includes(part)) {
      findings.push(`${places.of(part)}: export this ${part.kind === "role" ? "policyOf()" : part.kind}, because the export provides its name`);
    }
  }
  const lint = new Lint(tree, outer, (value) => description.isPolicy(value));
  for (const [{ loc }, reason] of nodes.flatMap((node) => [...lint.mistakes(node)])) {
    findings.push(`${places.shown(places.inAuthorsCode(loc.start))}: ${reason}`);
  }
  if (findings.length > 0) throw new Wrong(findings.join("\n"));
  return description;
}

/** What pages get, by its path in build/. Each script in TypeScript that is directly in static/ is built. Its client is that of the node
    which shows the page. */
async function staticFiles(bundle, folder) {
  const root = join(folder, "static"), isSource = (name) => /\.tsx?$|^tsconfig.*\.json$/i.test(name);
  const entries = existsSync(root) ? readdirSync(root, { recursive: true, withFileTypes: true }).filter((entry) => entry.isFile()) : [];
  const isLeftByTools = (path) => /(^|\/)\.(?!well-known\/|vite\/manifest\.json$)|~$|#$/.test(relative(root, path));
  const paths = entries.map((entry) => join(entry.parentPath ?? entry.path, entry.name)).filter((path) => !isLeftByTools(path));
  const plain = paths.filter((path) => !isSource(basename(path))).map((path) => [path.slice(folder.length + 1), readFileSync(path)]);
  const entryPoints = paths.filter((path) => dirname(path) === root && /(?<!\.d)\.tsx?$/i.test(path));
  if (entryPoints.length === 0) return plain;
  const setup = (build) => build.onResolve({ filter: /^moot-client$/ }, () => ({ path: "/-/moot.js", external: true }));
  const { outputFiles } = await bundle({
    entryPoints,
    outdir: join(TARGET, "static"),
    plugins: [{ name: "client", setup }],
    format: "esm",
    target: BROWSER,
    minify: true,
    sourcemap: true,
    sourcesContent: true,
  });
  return [...plain, ...outputFiles.map(({ path, contents }) => [path.slice(join(folder, TARGET).length + 1), contents])];
}

/** Make a folder have these files and no others. */
function replace(target, files) {
  for (const [path, content] of files) {
    const file = join(target, path), made = join(dirname(file), `.${basename(file)}.${process.pid}`);
    mkdirSync(dirname(file), { recursive: true });
    writeFileSync(made, content);
    renameSync(made, file);
  }
  for (const path of readdirSync(target, { recursive: true })) {
    const isOurs = [...files.keys()].some((known) => known === path || known.startsWith(`${path}/`));
    if (!isOurs && !basename(path).startsWith(".")) rmSync(join(target, path), { recursive: true, force: true });
  }
}

try {
  await build(realpathSync(process.argv[2] ?? "."));
} catch (error) {
  if (error.syscall !== undefined) console.error(`the build must be able to read the project and write to its ${TARGET}/ directory: ${error.message}`);
  else if (!(error instanceof Wrong)) throw error;
  else if (error.message) console.error(error.message);
  process.exitCode = 1;
}
