// A Vite plugin for developing a page together with its document. It runs `moot dev` alongside Vite, proxies the page's node
// requests to it, and regenerates the document's types whenever the document is saved.
//
//   import moot from "moot-client/vite";
//   export default { plugins: [moot()] };

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { createInterface } from "node:readline";
import { promisify } from "node:util";

const MISSING = "cannot find the moot executable: activate its virtual environment, or set the variable MOOT to its path";
const ENDINGS = new Set(["ECONNABORTED", "ECONNREFUSED", "ECONNRESET", "EPIPE"]);

const nodes = new Set(); // processes of `moot dev`, which shall not outlive this one
process.on("exit", () => nodes.forEach((node) => node.kill()));
for (const signal of ["SIGINT", "SIGHUP"]) process.on(signal, () => process.exit(1));

/** Vite would inline small files, including scripts for worklets, and the policy of nodes blocks scripts in `data:` URLs. */
const BUILD_AT_ROOT = { build: { assetsInlineLimit: 0 } };
/** Nodes show static/index.html at /SPACE/KEY/. It stays the same from build to build, because the files that it names have no
    hashes. Chunks keep theirs, so that an open page loads those of its own build after a deployment. */
const BUILD = {
  base: "./",
  build: { ...BUILD_AT_ROOT.build, rollupOptions: { output: { entryFileNames: "[name].js", assetFileNames: "[name][extname]" } } },
  experimental: { renderBuiltUrl: (file, { hostType }) => (hostType === "html" ? `static/${file}` : { relative: true }) },
};

/** Whether a request comes from a page that Vite has served. */
const isOwn = ({ headers }) => headers.origin?.split("://")[1] === (headers.host ?? headers[":authority"]);

/** Creates the plugin. vite.d.ts describes the options. */
export default function moot({ source = ".", types = "web/document.ts", atRoot = false } = {}) {
  const program = process.env.MOOT ?? [".venv/bin/moot", ".venv/Scripts/moot.exe"].find(existsSync) ?? "moot";
  let node;
  let written;
  const expected = new WeakSet(); // errors of sockets that end with a page or with `moot dev`. Pages connect again by themselves

  async function writeTypes() {
    if (!types) return;
    try {
      await promisify(execFile)(program, ["space", "schema", source, "--format", "typescript", "--output", types]);
    } catch (error) {
      console.warn(error.code === "ENOENT" ? MISSING : `cannot update ${types}: ${error.stderr}`);
    }
  }

  /** Resolves to its address. */
  async function startNode() {
    node = spawn(program, ["dev", source, "--port", "0", "--json"], { stdio: ["ignore", "pipe", "inherit"] });
    await once(node, "spawn").catch(() => {
      throw new Error(MISSING);
    });
    const started = node;
    nodes.add(started);
    started.on("exit", () => nodes.delete(started) && console.error("moot dev has exited: restart Vite"));
    return new Promise((resolve, reject) => {
      const lines = createInterface({ input: node.stdout });
      lines.on("close", () => reject(new Error("moot dev has exited")));
      lines.on("line", (line) => {
        const { url, saves, findings, printed, worker } = JSON.parse(line);
        if (url) resolve(url);
        if (findings) console.error(`${findings}\nnot deployed: the page keeps using the previous code`);
        else if (saves) written = writeTypes();
        if (printed ?? worker) console.log((printed ?? worker).trimEnd());
      });
    });
  }

  return {
    name: "moot",

    async config(given, { command }) {
      if (command !== "serve") {
        (given.build ??= {}).manifest ??= true; // deployment learns from it which names have a hash
        return atRoot ? BUILD_AT_ROOT : BUILD;
      }
      const url = await startNode();
      console.log(`inspect the document and its history at ${url}`);
      const target = new URL(url).origin;
      // Pages of other sites keep their origin, so that `moot dev` refuses them.
      const asOwnPage = (passed, request) => isOwn(request) && passed.setHeader("origin", target);
      const note = (error) => ENDINGS.has(error.code) && expected.add(error);
      const configure = (proxy) => {
        proxy.on("proxyReq", asOwnPage).on("proxyReqWs", asOwnPage).on("error", note);
        proxy.on("proxyReqWs", (passed, request, socket) => socket.on("error", note));
      };
      const toNode = { target, changeOrigin: true, ws: true, configure };
      return { server: { proxy: { "^/-/": toNode, "^/[a-z][^/]*/[^/]+/-": toNode } } };
    },

    /** Vite prints a stack trace for each error of a proxy, and has no setting for that. */
    configResolved({ logger }) {
      const print = logger.error.bind(logger);
      logger.error = (text, options) => expected.has(options?.error) || print(text, options);
    },

    configureServer(server) {
      if (atRoot) return;
      server.middlewares.use((request, response, next) => {
        if (request.url.split("?")[0] !== "/") return next();
        response.writeHead(302, { location: `/dev/main${request.url}` }).end();
      });
    },

    async buildStart() {
      if (!node) await writeTypes(); // it reads the document's static/, which the build is about to empty
    },

    async closeBundle() {
      node?.kill();
      nodes.delete(node);
      await written;
    },
  };
}
