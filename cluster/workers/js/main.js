// The process in which `moot worker` and `moot dev` run a project's workers.ts: `node main.js SETTINGS`.
//
// It exchanges lines of JSON with its parent on a socket (cluster/tools/projects/node_workers.py), and exits when that closes.

import { readFile } from "node:fs/promises";
import { createRequire, register } from "node:module";
import { Socket } from "node:net";
import { dirname } from "node:path";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

import { connect } from "../node.js";
import { Pool } from "./pool.js";

const { channel, file, spaces, concurrency } = JSON.parse(process.argv[2]);
const parent = new Socket({ fd: channel });
const replies = [];
const pool = new Pool({ concurrency, log: (failed) => tell({ failed }) });

function tell(message) {
  parent.write(`${JSON.stringify(message)}\n`);
}

/** Asks the parent how to connect as a principal. */
async function accessOf(principal) {
  tell({ principal });
  const { error, ...access } = await new Promise((resolve) => replies.push(resolve));
  if (error) throw new Error(error);
  return access;
}

/** An esbuild plugin that gives each module of a bundle the `import.meta` of its own file. */
const ownImportMeta = (options) => ({
  name: "own-import-meta",
  setup({ onLoad, esbuild }) {
    onLoad({ filter: /\.[cm]?[jt]sx?$/ }, async ({ path }) => {
      if (path === file || !(await readFile(path, "utf8")).includes("import.meta")) return;
      const own = JSON.stringify({ url: pathToFileURL(path).href, filename: path, dirname: dirname(path) });
      const resolve = String.raw`(name) => /^\.\.?\//.test(name) ? new URL(name, __mootMeta.url).href : import.meta.resolve(name)`;
      const meta = { define: { "import.meta": "__mootMeta" }, banner: { js: `var __mootMeta = { ...${own}, resolve: ${resolve} };` } };
      const { outputFiles } = await esbuild.build({ entryPoints: [path], ...options, ...meta, outdir: dirname(path) });
      return { contents: outputFiles[0].text };
    });
  },
});

/** Imports the file, bundled with the project's own modules. It keeps its URL, so packages are found from there. */
async function load() {
  let esbuild;
  try {
    esbuild = createRequire(file)("esbuild");
  } catch (error) {
    throw error.code === "MODULE_NOT_FOUND" ? "esbuild is missing: npm install esbuild" : error;
  }
  const options = { platform: "node", target: `node${process.versions.node}`, write: false, sourcemap: "inline", logLevel: "silent" };
  const bundle = { bundle: true, packages: "external", format: "esm", outdir: dirname(file), plugins: [ownImportMeta(options)] };
  const { outputFiles } = await esbuild.build({ entryPoints: [file], ...options, ...bundle }).catch((error) => {
    throw error.errors ? error.message : error;
  });
  const url = pathToFileURL(file).href;
  register("./loader.js", import.meta.url, { data: { url, source: outputFiles[0].text } });
  return import(url);
}

async function start() {
  const found = Object.entries(await load()).filter(([, each]) => typeof each === "function" && each.principal);
  if (!found.length) throw `${file} exports no function that was made with \`worker\` from "moot-client/worker"`;
  const workers = [...new Set(found.map(([value, each]) => Object.defineProperty(each, "name", { value })))];
  for (const principal of new Set(workers.map((each) => each.principal))) {
    const { token, ...access } = await accessOf(principal);
    const client = connect({ ...access, principal, token: token && (async () => (await accessOf(principal)).token) });
    if (client.error) throw client.error.message;
    client.subscribe(() => client.error && end(`${principal} cannot connect: ${client.error.message}`));
    for (const space of spaces) pool.serve(client, space, workers.filter((each) => each.principal === principal));
  }
  tell({ functions: Object.fromEntries(workers.map(({ name, principal }) => [name, principal])) });
}

/** Exits once the parent has everything. fatal: the reason why the functions cannot run. */
function end(fatal) {
  parent.write(`${JSON.stringify({ fatal })}\n`, () => process.exit());
}

parent.on("error", () => process.exit()).on("close", () => process.exit());
createInterface(parent).on("line", (line) => {
  const message = JSON.parse(line);
  if (message.stop) pool.stop().then(() => end());
  else replies.shift()(message);
});
process.on("SIGTERM", () => {}); // service managers signal every process, and the parent says when to stop
process.on("unhandledRejection", (error) => tell({ failed: `a promise was rejected and not awaited: ${error?.stack ?? error}` }));
start().catch((error) => end(String(error?.stack ?? error)));
