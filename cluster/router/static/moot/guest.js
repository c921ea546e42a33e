// The credential of a guest: a random secret in localStorage. The cluster derives the guest's principal from it.
//
// Invariant: each cluster gets its own secret, so that one cannot impersonate the guest at another.

const keyOf = (client) => `moot-guest ${new URL(client.gateways.given[0]).host}`;
const tokens = new WeakMap(); // by client: a page remains the same guest, whatever happens to the storage

/** Calls `use` with localStorage, which some frames may not access. Their guest lasts as long as the page. */
function withStorage(use) {
  try {
    return globalThis.document && use(localStorage);
  } catch {}
}

/** The token of this browser's guest, if it has one. */
export const storedGuest = (client) => withStorage((storage) => storage.getItem(keyOf(client)));

export const forgetGuest = (client) => withStorage((storage) => storage.removeItem(keyOf(client)));

/** Whether the client connects as a guest. */
export const isGuest = (client) => tokens.has(client);

/** Returns the guest's token, which is created on first use. replaced: called if another tab discards or replaces it. */
export function guestToken(client, replaced) {
  if (tokens.has(client)) return tokens.get(client);
  const secret = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  const token = storedGuest(client) ?? `guest:${secret}`;
  tokens.set(client, token);
  withStorage((storage) => {
    storage.setItem(keyOf(client), token);
    for (const event of ["pageshow", "storage"]) {
      addEventListener(event, () => storedGuest(client) === token || replaced(), { signal: client.over.signal });
    }
  });
  return token;
}
