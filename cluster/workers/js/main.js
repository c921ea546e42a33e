// The process in which `moot worker` and `moot dev` run a project's workers.ts: `node main.js SETTINGS`.
//
// It exchanges lines of JSON with its parent on a socket (cluster/tools/projects/node_workers.py), and exits when that closes.

import { Socket } from "node:net";
import { createInterface } from "node:readline";

import { connect } from "../node.js";
import { importWorkers } from "./modules.js";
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

async function start() {
  const found = Object.entries(await importWorkers(file)).filter(([, each]) => typeof each === "function" && each.principal);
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
