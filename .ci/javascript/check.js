// Lints every JavaScript and TypeScript file that unchecked.txt does not list, and checks the types of those outside tests/.

import { execFileSync, spawnSync } from "node:child_process";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";

import ts from "typescript";

const HERE = import.meta.dirname;
const ROOT = join(HERE, "../..");

const COMPILER_OPTIONS = {
  allowJs: true,
  checkJs: true,
  noEmit: true,
  strict: true,
  noImplicitAny: false, // annotations are optional
  useUnknownInCatchVariables: false,
  target: ts.ScriptTarget.ES2023,
  module: ts.ModuleKind.Preserve,
  jsx: ts.JsxEmit.Preserve,
  types: ["node"],
  typeRoots: [join(HERE, "node_modules/@types")],
  paths: {
    "moot-client/document": [join(ROOT, "cluster/documents/typescript/document.d.ts")],
    react: [join(HERE, "node_modules/@types/react")],
    "/-/moot.js": [join(ROOT, "cluster/router/static/moot/moot.d.ts")],
  },
  // The npm package merges these folders, and their relative imports assume that.
  rootDirs: ["router/static", "router/static/moot", "ai", "workers", "yjs"].map((folder) => join(ROOT, "cluster", folder)),
};

/** Includes files that are not committed yet. */
function listScripts() {
  const paths = execFileSync("git", ["ls-files", "-z", "--cached", "--others", "--exclude-standard"], { encoding: "utf8" }).split("\0");
  return paths.filter((path) => /\.[cm]?[jt]sx?$/.test(path) && existsSync(path));
}

function lint(files) {
  const options = ["--config", join(HERE, "oxlint.jsonc"), "--deny-warnings", "--report-unused-disable-directives"];
  const { status, error } = spawnSync(join(HERE, "node_modules/.bin/oxlint"), [...options, ...files], { stdio: "inherit" });
  if (error) throw error;
  return status === 0;
}

/** Unlike `tsc`, it reports nothing about the files that these import. */
function checkTypes(files) {
  const host = ts.createCompilerHost(COMPILER_OPTIONS);
  const program = ts.createProgram(files, COMPILER_OPTIONS, host);
  const diagnostics = files.flatMap((file) => ts.getPreEmitDiagnostics(program, program.getSourceFile(file)));
  process.stdout.write(ts.formatDiagnostics(ts.sortAndDeduplicateDiagnostics(diagnostics), host));
  return diagnostics.length === 0;
}

process.chdir(ROOT);
const unchecked = readFileSync(join(HERE, "unchecked.txt"), "utf8").split("\n").filter((line) => line && !line.startsWith("#"));
const missing = unchecked.filter((path) => !existsSync(path));
for (const path of missing) console.log(`unchecked.txt lists ${path}, which does not exist`);

const files = listScripts().filter((path) => !unchecked.includes(path));
const sources = files.filter((path) => !path.startsWith("tests/"));
const passed = [missing.length === 0, lint(files), checkTypes(sources)].every(Boolean);
console.log(`${passed ? "Passed" : "Failed"}: linted ${files.length} files, and checked the types of ${sources.length}.`);
process.exitCode = passed ? 0 : 1;
