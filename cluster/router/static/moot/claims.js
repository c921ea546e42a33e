// Sends a user's verified claims to documents, and again with each new token, so that the roles derived from them do not expire.

import { warn } from "./refused.js";

const IDENTIFIED_MAX = 100; // every token renewal logs a command in each of these documents

/** Implements `LiveDocument.identify`. */
export async function claim(client, [document, payload = {}]) {
  const identified = (client.identified ??= new Set()); // oldest first
  let tokens = client.principal ? 1 : 0; // a call before the first connection already uses the first token
  client.renewed ??= (expires) => {
    if (!expires || !tokens++) return; // a plain cluster has no tokens
    for (const each of [...identified]) claim(client, [each]).catch((error) => warn("cannot identify", error));
  };
  identified.delete(document);
  if (identified.add(document).size > IDENTIFIED_MAX) identified.delete([...identified][0]);
  try {
    // The session treats it like a read: it has no sequence number, and is safe to retry.
    await client.submit(document, { read: {}, send: { channel: "-identify", payload } });
  } catch (error) {
    if (error.applied !== "unknown") identified.delete(document);
    throw error;
  }
  if (!document.current) document.leave(); // its denial may still be on the way
  for (const each of client.used) each.follow(); // the new role may also open other documents and queries
}
