// Who looks at this page, if neither its script nor its address says so. Pages load this file when they need it.
//
// People log in at a provider of OpenID Connect, by the code flow with PKCE. What the provider gives stays in this tab, which lends
// its token to others (tabs.js). For pages of nodes, a proxy may know who it is. In a plain cluster any name will do.

import { borrow, endLogins, lend } from "./tabs.js";
import { takeBack, Written } from "./written.js";

export { restore } from "./written.js";

const LOGIN = "moot-login"; // in sessionStorage; client.js looks whether it is there
const LOGGED_OUT = "moot-logged-out"; // in localStorage, until the next login: that may be in another tab, and days later
const PATH = "/-/login"; // of nodes: says how people log in. Providers lead back there, and from there the node leads to the page
const USED = 0.7; // a newer token is wanted after this part of its life, before client.js asks for one
const LIFE_S = 3600; // of a token whose provider says nothing
const ADD_LOGIN = "moot authority add NAME --issuer URL --audience AUDIENCE --client-id ID";
const NO_WAY_IN = `this cluster wants to know who looks at the page: connect({ token }), or let people log in: ${ADD_LOGIN}`;

/** The token of whoever looks at this page. If nobody is known, the page waits for a login, or is refused where there is none. */
export async function identify(client) {
  client.openingTicket ??= client.lastTicket;
  const was = kept()?.token;
  const token = await ofProvider(client);
  if (was && !token) return client.awaitLogin(); // what somebody has written is never sent under another name
  if (token) share(client);
  const known = token ?? (await ofNode(client));
  if (known) {
    import("./offline.js").catch(() => {}); // `logout` needs it, maybe when the node of this page is dead
    return known;
  }
  const { secure, providers } = await ways(client);
  const name = !secure && nameBefore();
  if (name) return openAgain(client, addressFor(name));
  if (!secure || providers.length) client.awaitLogin();
  else client.end({ reason: "UNAUTHENTICATED", message: NO_WAY_IN });
}

/** Tells the page who has logged in, and other tabs that ask. What renews the token is never lent: it may count only once. */
function share(client) {
  client.profile = kept()?.profile;
  const offer = async () => {
    if (kept()?.refresh) await ofProvider(client);
    const { id, token, renewAt, endsAt, profile } = kept() ?? {};
    return { id, token, renewAt, endsAt, profile, isLent: true };
  };
  lend(client, offer, () => leave(client));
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

/** authority: of the provider, if there are several. scope: what is asked for there. callback: the address that the provider knows
 * for this site, if it is neither that of the page nor /-/login of a node. */
export async function login(client, { authority, scope = "openid profile", callback } = {}) {
  const { secure, providers } = await ways(client);
  if (!secure) {
    const name = prompt("Who are you?", "ann@acme")?.trim();
    if (!name) return;
    Written.keep(client);
    return openAs(name.includes("@") ? name : `${name}@local`); // nodes of 0.2.0 take no other
  }
  const provider = providers.find((each) => !authority || each.authority === authority);
  if (!provider) throw new Error(`nobody can log in here: ${ADD_LOGIN}`);
  const { issuer, client_id, audience } = provider;
  const found = await fetch(`${issuer.replace(/\/$/, "")}/.well-known/openid-configuration`);
  const { authorization_endpoint, token_endpoint } = await found.json();
  const verifier = random();
  const state = random() + location.pathname;
  const redirect_uri = callback ?? location.origin + (isOfNode(client) ? PATH : location.pathname);
  keep({ client_id, audience, token_endpoint, verifier, state, redirect_uri, from: location.href });
  const address = new URL(authorization_endpoint);
  const code_challenge = text(await crypto.subtle.digest("SHA-256", new TextEncoder().encode(verifier)));
  const asked = { response_type: "code", client_id, redirect_uri, scope, state, code_challenge, code_challenge_method: "S256" };
  if (audience !== client_id) asked.audience = audience; // without it Auth0 gives a token that only Auth0 can read
  if (LOGGED_OUT in localStorage) asked.prompt = "login"; // or the provider lets the next one in as whoever has left
  for (const [name, value] of Object.entries(asked)) address.searchParams.set(name, value);
  Written.keep(client);
  location.assign(address);
}

/** Somebody has logged out in another tab. */
function leave(client) {
  forget();
  Written.forget(client);
  openAs("");
}

/** Forgets who it was in all open tabs, and what pages have kept. The provider may still know, so the next login tells it to ask again. */
export async function logout(client) {
  forget();
  Written.forget(client);
  endLogins(client);
  await client.forget();
  openAs("");
  localStorage.setItem(LOGGED_OUT, ""); // last, because a storage that is full throws
}

/** Whether it is worth asking again. */
const isBusy = ({ status }) => status >= 500 || status === 429;

// At the provider

let asking; // a code counts once, and some tokens for renewal too

const ofProvider = (client) => (asking ??= tokenOf(kept(), client).finally(() => (asking = undefined)));

async function tokenOf(login, client) {
  if (!login) return client.principal || LOGGED_OUT in (globalThis.localStorage ?? {}) ? undefined : borrowed(client);
  const isRefused = client.denied; // why the cluster has refused the last token, if it has
  const { token, refresh, from, state, verifier, redirect_uri } = login;
  const answer = new URLSearchParams(location.search);
  if (state && answer.get("state") === state) {
    const code = answer.get("code");
    if (!code) console.warn(`moot: the provider says ${answer.get("error")}: ${answer.get("error_description") ?? ""}`);
    const grant = { grant_type: "authorization_code", code, code_verifier: verifier, redirect_uri };
    const given = code ? await exchange(login, grant) : forget();
    if (given) localStorage.removeItem(LOGGED_OUT);
    // The page has read its address already, and this was not its own.
    if (from !== location.origin + location.pathname) return openAgain(client, from);
    history.replaceState(history.state, "", from);
    return given;
  }
  if (isRefused === "revoked") return forget(); // an operator wants a new login, so the old one gives no more tokens
  if (token && !isRefused && Date.now() < login.renewAt) return token;
  if (refresh) return exchange(login, { grant_type: "refresh_token", refresh_token: refresh });
  const newer = login.isLent && (await borrowed(client, login));
  if (newer) return newer;
  if (token && !isRefused && Date.now() < login.endsAt) return token;
  return forget(); // somebody has left the provider without a login, or was here for too long
}

/** The token of another tab. had: what this one has; then only a newer token of the same login will do. */
async function borrowed(client, had) {
  const login = await borrow(client, ({ id, endsAt }) => endsAt > (had?.endsAt ?? 0) && endsAt > Date.now() && (!had || id === had.id));
  if (login) keep(login);
  return login?.token;
}

/** Gets tokens, and returns the one for the cluster. If the provider refuses, somebody has to log in again. */
async function exchange({ client_id, audience, token_endpoint, refresh, profile, id = random() }, grant) {
  const response = await fetch(token_endpoint, { method: "POST", body: new URLSearchParams({ client_id, ...grant }) });
  if (isBusy(response)) throw new Error(`the provider answers with ${response.status}`);
  const { access_token, id_token, refresh_token = refresh, expires_in = LIFE_S, error_description, error } = await response.json();
  if (!response.ok) {
    console.warn(`moot: the provider says ${error}: ${error_description ?? ""}`);
    return forget();
  }
  const token = audience === client_id ? id_token : access_token; // the only one that is for this client itself
  const life = 1000 * expires_in;
  const times = { renewAt: Date.now() + USED * life, endsAt: Date.now() + life };
  keep({ client_id, audience, token_endpoint, id, token, refresh: refresh_token, profile: claimsOf(id_token) ?? profile, ...times });
  return token;
}

/** What an ID token says. Nothing checks it: it is only shown to the one whom it is about. */
function claimsOf(token) {
  try {
    const bytes = Uint8Array.from(atob(token.split(".")[1].replaceAll("-", "+").replaceAll("_", "/")), (each) => each.charCodeAt(0));
    return JSON.parse(new TextDecoder().decode(bytes));
  } catch {} // not every answer has one
}

const kept = () => JSON.parse(globalThis.sessionStorage?.getItem(LOGIN) ?? "null");
const keep = (login) => sessionStorage.setItem(LOGIN, JSON.stringify(login));
const forget = () => sessionStorage.removeItem(LOGIN);

const text = (bytes) => btoa(String.fromCharCode(...new Uint8Array(bytes))).replace(/[+/=]/g, (each) => ({ "+": "-", "/": "_" })[each] ?? "");
const random = () => text(crypto.getRandomValues(new Uint8Array(32)));

// At the node

const nodeOf = (client) => new URL(client.gateways.given[0].replace(/^ws/, "http"));
const isOfNode = (client) => nodeOf(client).origin === location.origin;

/** A token for the space of this page, if the node or a proxy before it knows who asks. */
async function ofNode(client) {
  const [, space, key] = location.pathname.split("/");
  if (!key || !isOfNode(client)) return;
  const response = await fetch(`/${space}/${key}/-token?if-known`, { method: "POST", redirect: "manual" }); // a proxy may want a login
  if (isBusy(response)) throw new Error(`the node answers with ${response.status}`);
  return response.ok ? response.text() : undefined; // an empty one if nobody is known
}

/** secure: whether names have to be proven. providers: where people can do that. */
async function ways(client) {
  const response = await fetch(new URL(PATH, nodeOf(client)));
  if (isBusy(response)) throw new Error(`the node answers with ${response.status}`);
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
