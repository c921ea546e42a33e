// The entry point of the browser client. See docs/authoring/browser.md for the manual and moot.d.ts for the types.
//
//   import { connect } from "/-/moot.js";
//   const lobby = connect().document("chat/lobby");
//   lobby.subscribe((view) => show(view));
//   await lobby.send("say", { text: "hello" });

import { Client } from "./client.js";

export { bindText } from "./editing.js";
export { pageAfter, pageBefore } from "./pages.js";
export { Refused } from "./refused.js";

/** Creates a client and returns immediately. Operations are queued until the connection is open. */
export function connect(options = {}) {
  return new Client(options);
}

/** Encodes a file as a message parameter. */
export async function newBlob(file) {
  let bytes = "";
  for (const byte of new Uint8Array(await file.arrayBuffer())) bytes += String.fromCharCode(byte);
  return { data: btoa(bytes), media_type: file.type || "application/octet-stream" };
}
