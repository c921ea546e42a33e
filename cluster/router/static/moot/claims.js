// Sends a user's verified claims to documents, and again with each new token, so that the roles derived from them do not expire.

import { warn } from "./refused.js";

const IDENTIFIED_MAX = 100; // every token renewal logs a command in each of these documents

/** Implements `LiveDocument.identify`. pin: the epoch for a repeat, which must not recreate a deleted document. */
export async function claim(client, [document, payload = {}, pin]) {
  const pins = (client.identified ??= new Map()); // by handle, oldest first
  let tokens = client.principal ? 1 : 0; // a call before the first connection already uses the first token
  client.renewed ??= (expires) => {
    if (!expires || !tokens++) return; // a plain cluster has no tokens
    for (const [each, pin] of [...pins]) claim(client, [each, {}, pin]).catch((error) => warn("cannot identify", error));
  };
  pins.delete(document);
  if (pins.set(document, pin).size > IDENTIFIED_MAX) pins.delete([...pins.keys()][0]);
  try {
    const { position } = await client.submit(document, { write: { send: { channel: "-identify", payload } }, ...pin });
    if (pins.has(document)) pins.set(document, { epoch: position?.epoch });
  } catch (error) {
    if (error.applied !== "unknown") pins.delete(document);
    throw error;
  }
  if (!document.current) document.leave(); // its denial may still be on the way
  for (const each of client.used) if (each === document || each.error?.reason === "PERMISSION_DENIED") each.follow();
}
