// Shares one login among all open tabs of a site. The tabs exchange tokens over a BroadcastChannel, so no stored token outlives
// them.

const ANSWER_MS = 2000; // the other tab may have to ask the provider first

const nameOf = (client) => `moot-login ${client.gateways.given[0]}`;
const lenders = new WeakMap(); // channels by their clients. A channel does not hear what it says itself

/** Answers other tabs from now on. offer: gives the login. end: called when somebody logs out in another one. */
export function lend(client, offer, end) {
  if (lenders.has(client) || !globalThis.navigator?.locks) return;
  const channel = new BroadcastChannel(nameOf(client));
  lenders.set(client, channel);
  channel.onmessage = async ({ data }) => {
    if (data.ends) end();
    else if (data.asks) channel.postMessage({ login: await offer().catch(() => {}) });
  };
  navigator.locks.request(nameOf(client), { mode: "shared" }, () => new Promise(() => {})); // tells that it is worth asking
}

/** The first login of another tab that fits, if there is any. */
export async function borrow(client, fits) {
  const locks = await globalThis.navigator?.locks?.query().catch(() => {}); // some frames may not ask
  if (!locks?.held.some(({ name }) => name === nameOf(client))) return;
  const channel = new BroadcastChannel(nameOf(client));
  return new Promise((resolve) => {
    channel.onmessage = ({ data: { login } }) => login && fits(login) && resolve(login);
    channel.postMessage({ asks: true });
    setTimeout(resolve, ANSWER_MS);
  }).finally(() => channel.close());
}

/** Tells the other tabs that somebody has logged out. */
export function endLogins(client) {
  lenders.get(client)?.postMessage({ ends: true });
}
