// Pages log in, and something goes wrong for each. Argument: the modules of the client. Writes what each page is told in the end.
import { sockets, until } from "./fake_socket.mjs";

const PAGE = "https://node.example/kanban/home/";
const later = globalThis.setTimeout;
globalThis.setTimeout = (step, pause = 0) => later(step, pause < 1000 ? 0 : 1e9); // no time limit is reached

const storage = () =>
  Object.create({
    getItem(name) { return this[name] ?? null; },
    setItem(name, value) { this[name] = value; },
    removeItem(name) { delete this[name]; },
  });
let leadsTo, warnings, provider;
const lead = (address) => (leadsTo = String(address));
const show = (address) => (globalThis.location = Object.assign(new URL(address), { assign: lead }));
globalThis.history = { replaceState: (_, __, address) => show(address) };
globalThis.navigator ??= {};
console.warn = () => warnings++;

const says = (body, status = 200) => async () => ({ ok: status === 200, status, json: async () => body ?? JSON.parse("<html>") });
const blocked = () => Promise.reject(new TypeError("Failed to fetch"));
const tokens = (more) => says({ access_token: "token", id_token: `.${btoa('{"name":"Ann"}')}.`, ...more });
const WORKING = {
  "/-/login": says({ secure: true, providers: [{ issuer: "https://id.example", client_id: "web", audience: "api" }] }),
  "/kanban/home/-token": says({}, 401),
  "/.well-known/openid-configuration": says({ authorization_endpoint: "https://id.example/in", token_endpoint: "https://id.example/token" }),
  "/token": tokens(),
};
globalThis.fetch = (address) => provider[new URL(address, PAGE).pathname]();

const { connect } = await import(process.argv[2]);
const refusal = (message, cause) => ({ error: { reason: "UNAUTHENTICATED", message, details: { cause } } });
const NOBODY = refusal("a token is needed", "missing");
const AUDIENCE = refusal("this token is for another audience", "audience");

/** What the listener of a page has heard last. */
let client, heard;
function open(address) {
  client?.close();
  show(address);
  const own = (client = connect());
  heard = {};
  own.subscribe(() => own === client && (heard = { status: own.status, error: own.error }));
}

/** The cluster answers the next connections. */
async function cluster(...answers) {
  for (const answer of answers) {
    await until(() => client.link);
    sockets.at(-1).say(answer);
  }
}

/** Goes to the provider, and comes back with an answer, if there is any. */
async function logIn(answer = "code=1") {
  open(PAGE);
  await cluster(NOBODY);
  await until(() => heard.status === "login");
  try {
    await client.login();
  } catch (error) {
    return until(() => heard.error === error);
  }
  const state = new URL(leadsTo).searchParams.get("state");
  open(answer ? `${PAGE}?${answer}&state=${state}` : PAGE);
}

const renewable = { "/token": tokens({ refresh_token: "again" }) };
const cases = {
  "no discovery": [{ "/.well-known/openid-configuration": says(undefined, 404) }],
  "no endpoints": [{ "/.well-known/openid-configuration": says({}) }],
  cancelled: [{}, () => logIn("error=access_denied")],
  "not led back": [{}, () => logIn("")],
  "another tab": [{}, () => (open(`${PAGE}?code=1&state=${"x".repeat(43)}/kanban/home/`), cluster(NOBODY))],
  "no CORS": [{ "/token": blocked }],
  "bad code": [{ "/token": says({ error: "invalid_client", error_description: "a secret is needed" }, 401) }],
  "no token": [{ "/token": says({}) }],
  audience: [{}, () => logIn().then(() => cluster(AUDIENCE))],
  "audience, renewed": [renewable, () => logIn().then(() => cluster(AUDIENCE, AUDIENCE))],
  expired: [{ "/token": tokens({ expires_in: 0 }) }, () => logIn().then(() => cluster({ opened: {} })).then(() => sockets.at(-1).onclose())],
};
const told = { ended: {}, passing: [] };
function begin(changes) {
  Object.assign(globalThis, { sessionStorage: storage(), localStorage: storage() });
  provider = { ...WORKING, ...changes };
  warnings = 0;
}

for (const [name, [changes, run = logIn]] of Object.entries(cases)) {
  begin(changes);
  await run();
  await until(() => ["login", "refused"].includes(heard.status));
  const document = client.document();
  document.subscribe(() => {});
  document.send("wait").catch(() => {});
  const isClean = !client.profile && !("moot-login" in sessionStorage) && !document.error && client.unsent === 1;
  told.ended[name] = { status: heard.status, message: heard.error?.message, isClean, isLogged: warnings > 0 };
}

// The provider and then the nodes fail for a while.
begin(renewable);
await logIn();
await until(() => client.link);
provider["/token"] = says({}, 503);
await cluster(refusal("the token has expired", "expired"));
await until(() => heard.error);
told.passing.push(heard.error.message);
provider["/token"] = tokens();
await cluster({ error: { reason: "UNAVAILABLE", message: "the keys are not known yet", retryable: true } });
told.passing.push(client.error.message);
await cluster({ opened: {} });
await until(() => heard.status === "connected" && !heard.error);
told.passing.push(client.profile.name);

console.log(JSON.stringify(told));
process.exit();
