// Imports a project's workers.ts. Node.js loads each module, unless the project relies on a bundler (bundle.js).

import { pathToFileURL } from "node:url";

import { buildBundle, readGraph, reliesOnBundler } from "./bundle.js";
import { registerHooks } from "./preload.js";

export async function importWorkers(entry) {
  const url = pathToFileURL(entry).href;
  // Node.js loads more than esbuild can bundle, such as addons. If a file has an error, the import reports it.
  const graph = await readGraph(entry).catch(() => new Map());
  registerHooks({ entry, graph });

  const modules = [...graph].filter(([, { format }]) => format === "esm").map(([file]) => pathToFileURL(file).href);
  if (!(await reliesOnBundler(entry, graph)) && (await canLink(modules))) return import(url);

  const bundle = { url: `${url}?bundle`, source: await buildBundle(entry, graph) };
  registerHooks({ entry, graph, bundle });
  return import((await canLink([bundle.url])) ? bundle.url : url);
}

const urlOf = (source) => `data:text/javascript,${encodeURIComponent(source)}`;

/** Whether Node.js finds every file and name that these modules import. None of them runs, because an earlier import throws. */
function canLink(urls) {
  const imports = [urlOf(`throw "linked"; // ${urls[0]}`), ...urls].map((url) => `import ${JSON.stringify(url)};`);
  return import(urlOf(imports.join(""))).catch((thrown) => thrown === "linked");
}
