// Runs sessions, several at a time, and prints the outcome of each as a line of JSON: `node --expose-gc run.mjs JOB`.

import { serve } from "moot-client/worker";
import { compactor } from "moot-client/yjs/worker";
import { Session } from "./session.mjs";
import { Site } from "./site.mjs";

const job = JSON.parse(process.argv[2]), site = new Site(job.site);
process.setMaxListeners(0); // y-websocket adds one for each provider
console.log = console.error; // stdout is for the outcomes
console.warn = console.error = () => {}; // the events provoke messages

async function work() {
  while (job.sessions.length > 0) {
    const { seed, space } = job.sessions.shift(), session = new Session(site, space, seed);
    const failure = await session.run().catch((error) => ({ fault: error.code === "ERR_ASSERTION" ? error.message : error.stack, steps: session.steps }));
    process.stdout.write(`${JSON.stringify({ seed, ...failure })}\n`);
    session.end();
  }
}

serve(await site.clientOf("compactor@service"), "nodejs", [compactor], { log: () => {} });
await Promise.all(Array.from({ length: job.atOnce }, work));
process.stdout.write("", () => process.exit());
