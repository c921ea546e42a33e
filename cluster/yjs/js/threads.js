// Runs `snapshotOf` in worker threads. Editors supply the updates, so a merge that hangs or exhausts its heap must fail alone, and
// a long one must not block the other asks and the connection.

import { existsSync } from "node:fs";
import { Worker } from "node:worker_threads";
import * as Y from "yjs";

import { snapshotOf } from "./snapshot.js";

const THREADS_MAX = 4; // each has its own copy of Yjs and of a document
const HEAP_MB_MAX = 2048;
const MERGE_MS = 20_000;
const MERGE_MS_PER_BYTE = 0.01;
const SCRIPT = import.meta.url && new URL("./merging_thread.js", import.meta.url);

let free = THREADS_MAX;
const waiting = [];

/** Resolves to the new snapshot. A merge that exceeds a limit rejects, and skips nothing: the machine may only be busy. */
export async function mergeInThread({ snapshot, updates, gc }, signal) {
  if (!SCRIPT || !existsSync(SCRIPT)) return snapshotOf(Y, snapshot, updates, { gc }); // a bundle has no file for a thread to run
  if (free > 0) free--;
  else await new Promise((resolve) => waiting.push(resolve));
  try {
    signal.throwIfAborted();
    return await run({ snapshot, updates, gc });
  } finally {
    if (waiting.length > 0) waiting.shift()();
    else free++;
  }
}

async function run(workerData) {
  const bytes = workerData.updates.reduce((sum, update) => sum + update.length, workerData.snapshot.length);
  const limitMs = Math.round(MERGE_MS + MERGE_MS_PER_BYTE * bytes);
  const thread = new Worker(SCRIPT, { workerData, execArgv: [], resourceLimits: { maxOldGenerationSizeMb: HEAP_MB_MAX } });
  let timer;
  try {
    return await new Promise((resolve, reject) => {
      thread.on("message", resolve).on("error", reject);
      timer = setTimeout(() => reject(new Error(`Yjs did not merge ${bytes} bytes within ${limitMs} ms`)), limitMs);
    });
  } finally {
    clearTimeout(timer);
    await thread.terminate();
  }
}
