// The entry point `moot-client/yjs/worker`: the compactor, which merges a Yjs document's log into a snapshot. See worker.d.ts.

import { worker } from "../worker/worker.js";
import { readLog, sendInEpoch } from "./log.js";
import { mergeInThread } from "./threads.js";

export function compactorFor(principal, { gc = true, ...others } = {}) {
  const [unknown] = Object.keys(others);
  if (unknown) throw new TypeError(`compactorFor has no option \`${unknown}\`: it has only gc`);
  if (typeof gc !== "boolean") throw new TypeError("`gc` must be true or false");
  async function compactor(request, { document, signal }) {
    const { snapshot, updates, last, epoch } = await readLog(document);
    if (updates.length === 0) return true;
    const file = await document.upload(new Blob([await mergeInThread({ snapshot, updates, gc }, signal)]));
    await sendInEpoch(document, epoch, "compact", { through: last, snapshot: file });
    return true;
  }
  return worker(principal, compactor, { undo() {} }); // a snapshot stays valid if a newer ask has replaced this one
}

export const compactor = compactorFor("compactor@service");
