// Reads the stored content of a Yjs document once, and sends messages that depend on what was read.

import { Refused } from "../refused.js";

/** Resolves to the snapshot and the later updates as bytes, the number of the last update, and the epoch of the read. */
export async function readLog(document) {
  for (let outdated; ; ) {
    const { value: view, position } = await document.client.submit(document, { read: { arguments: document.arguments } });
    if (view.last === undefined) {
      const message = `the content of ${document.space}/${document.key} is not visible to this principal`;
      throw new Refused({ reason: "PERMISSION_DENIED", message, applied: "no" });
    }
    try {
      return { ...(await download(document, view)), last: view.last, epoch: position?.epoch };
    } catch (error) {
      // A compaction may have overtaken the download. If nothing has changed since the previous attempt, the file is lost.
      const version = JSON.stringify(position);
      if (error.reason !== "UNKNOWN_BLOB" || version === outdated) throw error;
      outdated = version;
    }
  }
}

async function download(document, view) {
  const bytesOf = async (file) => new Uint8Array(await (await document.blob(file)).arrayBuffer());
  const snapshot = view.snapshot ? await bytesOf(view.snapshot) : new Uint8Array();
  const updates = [];
  for (let number = view.through + 1; number <= view.last; number++) {
    const { data, file } = view.updates[number];
    updates.push(file ? await bytesOf(file) : decoded(data));
  }
  return { snapshot, updates };
}

/** Text that is not base64 becomes an empty update, which Yjs rejects. */
function decoded(base64) {
  try {
    return new Uint8Array(Buffer.from(atob(base64), "latin1"));
  } catch {
    return new Uint8Array();
  }
}

/**
 * Sends a message that runs only in the epoch of a read. Rejects with POSITION_REWOUND if the document has been restored since,
 * and as for a missing document if it has been deleted, even if it exists again.
 */
export async function sendInEpoch(document, epoch, channel, payload) {
  await document.client.submit(document, { write: { send: { channel, payload, exact_epoch: epoch > 0 } }, epoch });
}
