// User authentication for pages that specify neither a token nor a principal. The client loads this module on demand.
//
// Users log in at an OpenID Connect provider with the authorization code flow and PKCE. The tokens are stored in this tab, which
// shares its token with other tabs (tabs.js). For pages that a node serves, an authenticating proxy can identify the user
// instead. A plain cluster accepts any name. With the option `guest`, everybody else is a guest (guest.js).
//
// Invariant: when a login fails or ends without a logout, `client.error` holds the cause.

import { forgetGuest, guestToken, isGuest, storedGuest } from "./guest.js";
import { currentGeneration, hasEnded, isLoggedOut, noteLogin, noteLogout } from "./logouts.js";
import { warn } from "./refused.js";
import { redeemOnce, supersedes } from "./rotation.js";
import { announce, borrow, endLogins, lend } from "./tabs.js";
import { takeBack, Written } from "./written.js";

export { claim } from "./claims.js";
export { restore } from "./written.js";

const LOGIN = "moot-login"; // in sessionStorage; client.js looks whether it is there
const PATH = "/-/login"; // of nodes: says how people log in. Providers lead back there, and from there the node leads to the page
const USED = 0.7; // a newer token is wanted after this part of its life, before client.js asks for one
const LIFE_S = 3600; // of a token whose provider says nothing
const PROVIDER_MS = 20_000; // for an answer; less than client.js waits for a token
const OWN_STATE = /^[\w-]{43}\//; // as `login` makes it
const ADD_LOGIN = "moot authority add NAME --issuer URL --audience AUDIENCE --client-id ID";
const NO_WAY_IN = `this cluster requires authentication: use connect({ token }), or enable login with: ${ADD_LOGIN}`;

/** The token of whoever looks at this page. If nobody is known, the page waits for a login, or is refused where there is none. */
export async function identify(client) {
  if (isGuest(client)) return guestToken(client);
  client.openingTicket ??= client.lastTicket;
  if (followLogout(client)) return;
  const was = kept()?.token;
  const token = await ofProvider(client);
  if (hasLeft || followLogout(client)) return new Promise(() => {}); // only the next page connects
  if ((was || token) && !kept()?.token) return awaitLogin(client); // what somebody has written is never sent under another name
  if (token) share(client);
  const known = token ?? (client.guest ? guestToken(client, () => reopen(client)) : await ofNode(client));
  if (known) {
    import("./offline.js").catch(() => {}); // `logout` needs it, maybe when the node of this page is dead
    return known;
  }
  const { secure, providers } = await ways(client);
  const name = !secure && nameBefore();
  if (name) return openAgain(client, addressFor(name));
  if (secure && !providers.length) return client.end(failure(NO_WAY_IN));
  const isStray = !client.error && OWN_STATE.test(new URLSearchParams(location.search).get("state"));
  if (isStray) report(client, failure("this login was started in another tab or at another address: log in again"));
  awaitLogin(client);
}

/** Sends the token of this browser's guest to a document, once the client has connected as a user. Returns whether it did. */
export async function adoptGuest(client, document) {
  while (!client.principal && !client.isOver) {
    await new Promise((resolve) => {
      const stop = client.subscribe(() => resolve(stop()));
    });
  }
  const token = storedGuest(client);
  if (!token || isGuest(client)) return false;
  await document.send("-adopt", { token });
  return true;
}

/** Nobody is known here. Nothing is tried until somebody logs in, which opens the page anew. */
function awaitLogin(client) {
  if (client.isOver) return;
  clearTimeout(client.offline);
  client.show("login");
  client.hangUp();
}

/** Tells the page who has logged in, and other tabs that ask. Only duplicates of this tab store its refresh token. */
function share(client) {
  client.update({ profile: kept()?.profile });
  client.endsLogin = (link, error) => endsLogin(client, link, error);
  const offer = async () => {
    if (kept()?.refresh) await ofProvider(client);
    const renewed = kept();
    const { id, generation, token, renewAt, endsAt, profile } = renewed ?? {};
    return { login: { id, generation, token, renewAt, endsAt, profile, isLent: true }, renewed };
  };
  lend(client, { offer, adopt, end: () => leave(client) });
  if (logins.has(client)) return;
  logins.set(client, { generation: kept().generation });
  for (const event of ["pageshow", "storage"]) {
    globalThis.addEventListener?.(event, () => followLogout(client), { signal: client.over.signal });
  }
}

const logins = new WeakMap(); // by client: the login whose data it shows. The tab may have stored another one since

/** Discards a stored login that a logout has ended. If the page has used such a login, reloads it and returns true. */
function followLogout(client) {
  const login = kept();
  const isStale = login && !login.failed && hasEnded(login);
  if (isStale) {
    forget();
    Written.forget(client);
    client.written?.take();
  }
  const mustLeave = logins.has(client) && (isStale || hasEnded(logins.get(client)));
  if (mustLeave && !hasLeft) reopen(client);
  return mustLeave;
}

/** Reloads the page after a logout. The client ends first, or unsent messages would let the user cancel the reload. */
function reopen(client) {
  hasLeft = true;
  client.end(failure("the user has logged out", { applied: "unknown" }));
  openAs("");
}

/** Replaces a page that has only just opened. Its script runs again and writes the same, so only what came later is kept. */
function openAgain(client, address) {
  client.flush();
  for (const [ticket, { writes }] of client.kept ? [] : client.promises) {
    if (writes && ticket <= client.openingTicket && !client.written?.tickets.has(ticket)) takeBack(client, ticket);
  }
  Written.keep(client);
  location.replace(address);
  return new Promise(() => {}); // only the next page connects
}

/**
 * Starts a login.
 *
 * authority: the provider to use, if there are several.
 * scope: the OAuth scope to request.
 * callback: the redirect URI registered with the provider, if it is neither the page's URL nor a node's /-/login.
 */
export async function login(client, options) {
  try {
    await leadAway(client, options);
  } catch (error) {
    report(client, error.reason ? error : failure(`cannot start the login: ${error.message}`));
    throw client.isOver ? error : client.error;
  }
}

async function leadAway(client, { authority, scope = "openid profile", callback } = {}) {
  const { secure, providers } = await ways(client);
  if (!secure) {
    const name = prompt("Who are you?", "ann@acme")?.trim();
    if (!name) return;
    Written.keep(client);
    return openAs(name);
  }
  const provider = providers.find((each) => !authority || each.authority === authority);
  if (!provider) throw failure(`login is not configured for ${authority || "this cluster"}: ${ADD_LOGIN}`);
  if (!crypto.subtle) throw failure("login requires a page that is served over HTTPS");
  const { issuer, client_id, audience } = provider;
  const discovery = `${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`;
  const { authorization_endpoint, token_endpoint, authorization_response_iss_parameter_supported: sendsIssuer } = await ask(discovery);
  if (!authorization_endpoint || !token_endpoint) throw failure(`${discovery} is missing authorization_endpoint or token_endpoint`);
  const verifier = random();
  const state = random() + location.pathname;
  const redirect_uri = callback ?? location.origin + (isOfNode(client) ? PATH : location.pathname);
  const generation = currentGeneration();
  keep({ client_id, audience, token_endpoint, issuer, sendsIssuer, generation, verifier, state, redirect_uri, from: location.href });
  const address = new URL(authorization_endpoint);
  const code_challenge = text(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)));
  const asked = { response_type: "code", client_id, redirect_uri, scope, state, code_challenge, code_challenge_method: "S256" };
  if (audience !== client_id) asked.audience = audience; // without it Auth0 gives a token that only Auth0 can read
  if (isLoggedOut()) asked.prompt = "login"; // or the provider lets the next one in as whoever has left
  for (const [name, value] of Object.entries(asked)) address.searchParams.set(name, value);
  Written.keep(client);
  location.assign(address);
}

/** Somebody has logged out in another tab. */
function leave(client) {
  if (hasLeft) return;
  forgetForGood(client);
  reopen(client);
}

let hasLeft = false; // a token that is still on its way must not log in again who has left

function forgetForGood(client) {
  hasLeft = true;
  forget();
  Written.forget(client);
}

/**
 * Logs the user out in all tabs and deletes the offline data. The provider's session may persist, so the next login forces
 * reauthentication.
 */
export async function logout(client) {
  forgetForGood(client);
  forgetGuest(client); // or the next user of this browser could adopt it
  noteLogout(random());
  endLogins(client);
  await client.forget();
  reopen(client);
}

/** Whether it is worth asking again. */
const isBusy = ({ status }) => status >= 500 || status === 429;

// What goes wrong

/** retryable: the login goes on, and it is tried again. */
const failure = (message, more) => Object.assign(new Error(message), { reason: "UNAUTHENTICATED", applied: "no", ...more });
const passing = (message) => failure(message, { reason: "UNAVAILABLE", retryable: true });

/** An error of OAuth. `cause` is its code, such as "access_denied" if somebody has cancelled. */
const refusal = ({ error = "no cause", error_description: why }) =>
  failure(`the identity provider returned ${error}${why ? `: ${why}` : ""}`, { details: { cause: error } });

function report(client, error) {
  if (client.isOver) return;
  if (error.details?.cause !== "expired") warn("login failed", error); // that one is no author's fault
  client.showError(error);
}

/** Tells the page why the login does not work at the moment, until it is connected. */
function reportPassing(client, error) {
  if (client.isOver || client.status === "connected" || client.error?.message === error.message) return;
  report(client, error);
  const shown = client.error;
  const stop = client.subscribe(() => {
    if (client.error === shown && client.status === "connected") client.showError();
    if (client.error !== shown) stop();
  });
}

/** Somebody has to log in again. Nothing of the old login stays: the operator may have changed what is to be asked for. */
function giveUp(client, error) {
  forget();
  client.update({ profile: undefined });
  report(client, error);
}

/** The cluster does not let this page in, and another token did not help or would not. Returns whether the login is over. */
function endsLogin(client, { isOpen, isGiven }, error) {
  if (isOpen || !isGiven) return false;
  if (error.retryable) reportPassing(client, error);
  if (error.retryable || error.reason !== "UNAUTHENTICATED") return false;
  giveUp(client, error);
  awaitLogin(client);
  return true;
}

// At the provider

let asking; // a code counts once, and some tokens for renewal too

const ofProvider = (client) => (asking ??= tokenOf(kept(), client).finally(() => (asking = undefined)));

async function tokenOf(login, client) {
  if (!login) return client.principal || isLoggedOut() ? undefined : borrowed(client);
  try {
    if (login.failed) throw failure(login.failed.message, login.failed);
    return await (login.state ? cameBack(login, client) : current(login, client));
  } catch (error) {
    if (!error.retryable || !login.refresh) return giveUp(client, error.reason ? error : failure(error.message));
    if (navigator.onLine !== false) reportPassing(client, error);
    throw error;
  }
}

/** The first token, for the answer in the address of the page. A code counts once, so nothing is tried again. */
async function cameBack(login, client) {
  const { from, state, verifier, redirect_uri } = login;
  const answer = Object.fromEntries(new URLSearchParams(location.search));
  if (answer.state !== state) throw failure(`the login did not complete: the provider did not redirect to ${redirect_uri}`);
  // The page has read its address already, and this was not its own.
  const opensAgain = from !== location.origin + location.pathname;
  let token;
  try {
    checkIssuer(login);
    if (!answer.code) throw refusal(answer);
    ({ token } = await exchange(login, { grant_type: "authorization_code", code: answer.code, code_verifier: verifier, redirect_uri }));
    if (!hasEnded(login)) noteLogin();
  } catch (error) {
    if (!opensAgain) throw error;
    keep({ failed: { ...error, message: error.message } }); // for the next page
  } finally {
    if (!opensAgain) history.replaceState(history.state, "", from);
  }
  return opensAgain ? openAgain(client, from) : token;
}

/** Throws unless the response in the page's URL, even an error, comes from the provider that was asked (RFC 9207). */
function checkIssuer({ issuer, sendsIssuer }) {
  const named = new URLSearchParams(location.search).getAll("iss");
  if (named.length ? named.every((each) => each === issuer) : !sendsIssuer) return;
  const found = named.length ? `the issuer ${named.join(", ")}` : "no issuer";
  throw failure(`the login response names ${found} (iss), but ${issuer} was expected`, { details: { cause: "issuer" } });
}

/** The token of a login, or a newer one. */
async function current(login, client) {
  const { token, refresh } = login;
  const { denied } = client; // why the cluster has refused the last token, if it has
  if (denied?.details?.cause === "revoked") throw denied; // an operator wants a new login, so the old one gives no more tokens
  if (!denied && Date.now() < login.renewAt) return token;
  const newer = refresh ? await renew(login, client) : login.isLent && (await borrowed(client, login));
  if (newer) return newer;
  if (!denied && Date.now() < login.endsAt) return token;
  throw denied || failure("the login has expired", { details: { cause: "expired" } });
}

/** Returns a newer token from the provider, or from a duplicate of this tab that was first to redeem the refresh token. */
async function renew(login, client) {
  const redeem = () => exchange(login, { grant_type: "refresh_token", refresh_token: login.refresh });
  const own = await redeemOnce(login, redeem, AbortSignal.timeout(PROVIDER_MS)).catch((error) => {
    throw error.reason ? error : passing(`cannot renew the login: ${error.message}`);
  });
  if (own) {
    announce(client, own);
    return own.token;
  }
  if (!supersedes(kept(), login)) adopt(await borrow(client, ({ renewed }) => supersedes(renewed, login) && renewed));
  return supersedes(kept(), login) && kept().token;
}

const adopt = (renewed) => supersedes(renewed, kept()) && keep(renewed);

/** The token of another tab. had: what this one has; then only a newer token of the same login will do. */
async function borrowed(client, had) {
  const fits = ({ id, endsAt }) => endsAt > (had?.endsAt ?? 0) && endsAt > Date.now() && (!had || id === had.id);
  const login = await borrow(client, ({ login: lent }) => lent && fits(lent) && !hasEnded(lent) && lent);
  if (login) keep(login);
  return login?.token;
}

/** What the provider answers. Throws if it refuses. */
async function ask(address, request) {
  const blocked = `blocks requests from ${location.origin} (CORS), or is not in --pages-reach`; // browsers do not say which
  const response = await fetch(address, { ...request, signal: AbortSignal.timeout(PROVIDER_MS) }).catch(() => {
    throw passing(`${address} is unreachable, ${blocked}`);
  });
  if (isBusy(response)) throw passing(`${address} returned HTTP ${response.status}`);
  const answer = await response.json().catch(() => {});
  if (!answer) throw passing(`${address} returned HTTP ${response.status} with a body that is not JSON`); // or a hotel's network does
  if (!response.ok && !answer.error) throw failure(`${address} returned HTTP ${response.status}`);
  if (answer.error) throw refusal(answer);
  return answer;
}

/** Gets tokens, and stores and returns the resulting login. */
async function exchange({ client_id, audience, token_endpoint, generation, refresh, rotations = 0, profile, id = random() }, grant) {
  const answer = await ask(token_endpoint, { method: "POST", body: new URLSearchParams({ client_id, ...grant }) });
  const { id_token, refresh_token = refresh, expires_in = LIFE_S } = answer;
  const kind = audience === client_id ? "id_token" : "access_token"; // the only one that is for this client itself
  const token = answer[kind];
  if (!token) throw failure(`the identity provider returned no ${kind}`);
  const { iat, exp } = claimsOf(token) ?? {}; // `expires_in` describes the access token, which may outlive the ID token
  const life = 1000 * Math.min(expires_in, exp - iat || Infinity);
  const times = { renewAt: Date.now() + USED * life, endsAt: Date.now() + life };
  const tokens = { token, refresh: refresh_token, rotations: refresh_token === refresh ? rotations : rotations + 1 };
  const login = { client_id, audience, token_endpoint, generation, id, profile: claimsOf(id_token) ?? profile, ...tokens, ...times };
  keep(login);
  return login;
}

/** A token's claims. They are not verified, because they serve only for display and to schedule renewals. */
function claimsOf(token) {
  try {
    const bytes = Uint8Array.from(atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/")), (each) => each.charCodeAt(0));
    return JSON.parse(new TextDecoder().decode(bytes));
  } catch {} // not every answer has one
}

function kept() {
  try {
    return JSON.parse(sessionStorage.getItem(LOGIN));
  } catch {} // some frames may store nothing, and can still be guests
}

const keep = (login) => (hasLeft && login.token) || sessionStorage.setItem(LOGIN, JSON.stringify(login));
const forget = () => sessionStorage.removeItem(LOGIN);

const text = (bytes) => btoa(String.fromCharCode(...new Uint8Array(bytes))).replace(/[+/=]/g, (each) => ({ "+": "-", "/": "_" })[each] ?? "");
const random = () => text(crypto.getRandomValues(new Uint8Array(32)));

// At the node

const nodeOf = (client) => new URL(client.gateways.given[0].replace(/^ws/, "http"));
const isOfNode = (client) => nodeOf(client).origin === location.origin;

/** A token for the space of this page, if the node or a proxy before it knows who asks. */
async function ofNode(client) {
  const [space, key] = client.hostSpace ? [client.hostSpace, location.hostname] : location.pathname.split("/").slice(1);
  if (!key || !isOfNode(client)) return;
  const response = await fetch(`/${space}/${key}/-token?if-known`, { method: "POST", redirect: "manual" }); // a proxy may want a login
  if (isBusy(response)) throw new Error(`the node returned HTTP ${response.status}`);
  return response.ok ? response.text() : undefined; // an empty one if nobody is known
}

/** secure: whether names have to be proven. providers: where people can do that. */
async function ways(client) {
  const response = await fetch(new URL(PATH, nodeOf(client)));
  if (isBusy(response)) throw new Error(`the node returned HTTP ${response.status}`);
  return response.ok ? response.json() : { secure: true, providers: [] };
}

// In a plain cluster

/** The name in the address of the page that has led here, if that is of this site and this one has none. */
function nameBefore() {
  if (!document.referrer || new URL(location).searchParams.has("as")) return;
  const before = new URL(document.referrer);
  return before.origin === location.origin && before.searchParams.get("as");
}

/** The address of this page for a name, or for nobody. */
function addressFor(name) {
  const address = new URL(location);
  if (name) address.searchParams.set("as", name);
  else address.searchParams.delete("as");
  return address.href;
}

/** Opens this page for another name. It comes from nowhere, or it would take over the old one. */
function openAs(name) {
  const href = addressFor(name);
  if (href === location.href) location.reload();
  else Object.assign(document.createElement("a"), { href, target: "_self", referrerPolicy: "no-referrer" }).click();
}
