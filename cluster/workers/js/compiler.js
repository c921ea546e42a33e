// Runs the project's own esbuild, in memory.

import { createRequire } from "node:module";
import { dirname } from "node:path";

const OPTIONS = { platform: "node", target: `node${process.versions.node}`, write: false, metafile: true, sourcemap: "inline", logLevel: "silent" };

/** Resolves to esbuild's `source` and `warnings`, and the `inputs` and `outputs` of its metafile, whose paths are relative to `entry`'s folder. */
export async function compile(entry, options) {
  let esbuild;
  try {
    esbuild = createRequire(entry)("esbuild");
  } catch (error) {
    throw error.code === "MODULE_NOT_FOUND" ? "esbuild is missing: npm install esbuild" : error;
  }

  const folders = { absWorkingDir: dirname(entry), outdir: dirname(options.entryPoints?.[0] ?? entry) };
  const { outputFiles, metafile, warnings } = await esbuild.build({ ...OPTIONS, ...folders, ...options }).catch((error) => {
    throw error.errors ? error.message : error;
  });
  return { source: outputFiles[0].text, inputs: metafile.inputs, outputs: metafile.outputs, warnings };
}
