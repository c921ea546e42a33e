// Shares one login among all open tabs of a site. The tabs exchange tokens over a BroadcastChannel, so no stored token outlives
// them.

const ANSWER_MS = 2000; // the other tab may have to ask the provider first

const nameOf = (client) => `moot-login ${client.gateways.given[0]}`;
const lenders = new WeakMap(); // channels by their clients. A channel does not hear what it says itself

/**
 * Answers other tabs from now on.
 *
 * offer: returns {login, renewed}: the login for new tabs, and the one with the refresh token for duplicates of this tab.
 * adopt: called with a login that another tab has renewed.
 * end: called when the user logs out in another tab.
 */
export function lend(client, { offer, adopt, end }) {
  if (lenders.has(client) || !globalThis.navigator?.locks) return;
  const channel = new BroadcastChannel(nameOf(client));
  lenders.set(client, channel);
  channel.onmessage = async ({ data }) => {
    if (data.ends) end();
    else if (data.asks) channel.postMessage(await offer().catch(() => ({})));
    else if (data.renewed) adopt(data.renewed);
  };
  navigator.locks.request(nameOf(client), { mode: "shared" }, () => new Promise(() => {})); // tells that it is worth asking
}

/** Returns the first login that `pick` selects from the offer of another tab, if any. */
export async function borrow(client, pick) {
  const locks = await globalThis.navigator?.locks?.query().catch(() => {}); // some frames may not ask
  if (!locks?.held.some(({ name }) => name === nameOf(client))) return;
  const channel = new BroadcastChannel(nameOf(client));
  return new Promise((resolve) => {
    channel.onmessage = ({ data }) => {
      const login = pick(data);
      if (login) resolve(login);
    };
    channel.postMessage({ asks: true });
    setTimeout(resolve, ANSWER_MS);
  }).finally(() => channel.close());
}

/** Passes a renewed login to the duplicates of this tab, so that they can continue after it is closed. */
export function announce(client, renewed) {
  if (!navigator.locks) return;
  const channel = new BroadcastChannel(nameOf(client)); // a page that has just loaded does not lend yet
  channel.postMessage({ renewed });
  channel.close();
}

/** Tells the other tabs that somebody has logged out. */
export function endLogins(client) {
  lenders.get(client)?.postMessage({ ends: true });
}
