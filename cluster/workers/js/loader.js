// The module hooks of a worker's threads. They compile one file at a time, and add TypeScript's rules for finding a file.

import { dirname } from "node:path";
import { fileURLToPath, pathToFileURL } from "node:url";

import { compile } from "./compiler.js";

const NEEDS_COMPILER = /\.([cm]?ts|[jt]sx)$/;
const DATA = /\.(json|txt)$/;

let entry, graph, bundle; // see modules.js
const compiled = new Set();

export function initialize(data) {
  ({ entry, graph, bundle } = data);
}

export async function resolve(specifier, context, next) {
  const parent = context.parentURL?.startsWith("file:") && fileURLToPath(context.parentURL);
  if (!graph.has(parent) && !compiled.has(parent)) return next(specifier, context);
  const known = graph.get(parent)?.imports.find((each) => each.original === specifier && each.file && !each.with);
  if (known) return next(pathToFileURL(known.file).href, context);

  try {
    return await next(specifier, context);
  } catch (error) {
    const file = await find(specifier, parent);
    if (file) return next(pathToFileURL(file).href, context);
    if (specifier.startsWith(".")) throw error;
    // A source outside the project's folder may use the project's packages.
    return next(specifier, { ...context, parentURL: pathToFileURL(entry).href }).catch(() => Promise.reject(error));
  }
}

/** Resolves to the file that esbuild finds for an import, if any. */
async function find(specifier, parent) {
  let found;
  const setup = (build) => build.onStart(async () => {
    found = await build.resolve(specifier, { kind: "import-statement", resolveDir: dirname(parent) });
  });
  await compile(entry, { stdin: { contents: "" }, bundle: true, plugins: [{ name: "find", setup }] });
  return found.external ? undefined : found.path;
}

export async function load(url, context, next) {
  if (url === bundle?.url) return { format: "module", source: bundle.source, shortCircuit: true };
  if (!url.startsWith("file:") || context.importAttributes?.type) return next(url, context);
  const file = fileURLToPath(url), isModule = graph.get(file)?.format === "esm" || DATA.test(file);
  if (!isModule && !NEEDS_COMPILER.test(file)) return next(url, context);

  compiled.add(file);
  const { source, inputs } = await compile(entry, { entryPoints: [file], format: "esm" });
  if (isModule || (Object.values(inputs)[0].format === "esm" && !file.endsWith(".cts"))) return { format: "module", source, shortCircuit: true };
  return { format: "commonjs", source: (await compile(entry, { entryPoints: [file], format: "cjs" })).source, shortCircuit: true };
}
