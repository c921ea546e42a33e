// The entry point: follows the cluster, and shows the view that the URL names: #/, #/documents/SPACE/KEY or #/spaces.

import { addSamples, showStatus, startCluster } from "./cluster.js";
import { showDocuments, startDocuments } from "./documents.js";
import { byId, complaint, open, put, takeKey, time } from "./parts.js";
import { refreshSpaces, showSpaces, startSpaces } from "./spaces.js";

const RETRY_MS = 1_000;
const HIDDEN_EVERY_MS = 10_000;
const SILENT_MS = 8_000;
const LATE_ROUNDS = 4; // each round should bring rates and a status
const VIEWS = ["cluster", "documents", "spaces"];
let view = "cluster";
let toldAt = null; // when the last status came
let roundsSince = 0;
let restartCommand = "moot dashboard";
let following = new AbortController();

function decoded(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text; // typed by hand, with a literal percent sign
  }
}

function route() {
  const [, name, ...rest] = location.hash.slice(1).split("/");
  const subject = rest.map(decoded).join("/");
  view = VIEWS.includes(name) ? name : "cluster";
  for (const each of VIEWS) byId(each).hidden = each !== view;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.getAttribute("data-view") === view ? "page" : null;
  document.body.dataset.view = view;
  byId("verdict-more").hidden = view === "cluster";
  if (view === "documents") showDocuments(subject);
  if (view === "spaces") showSpaces(subject);
}

// error: why nothing new comes; null while it does.
function connected(error) {
  const place = byId("pulse");
  const late = !error && roundsSince >= LATE_ROUNDS;
  const text = error ? "not connected" : late ? "slow" : "live";
  if (place.textContent !== text) place.textContent = text;
  place.className = `pulse is-${error ? "bad" : late ? "warn" : "good"}`;
  byId("late").hidden = !late;
  if (late) put(byId("late"), toldAt, () => `A node is responding slowly.${toldAt === null ? "" : ` The data shown is from ${time(toldAt)}.`}`);
  byId("lost").hidden = !error;
  if (error) put(byId("lost"), error, () => complaint(error));
  document.body.toggleAttribute("data-stale", Boolean(error) || late);
  document.body.toggleAttribute("data-blank", Boolean(error) && toldAt === null);
  if (error) document.title = "moot: not connected";
}

// Reads Server-Sent Events until the stream ends or `signal` aborts it. EventSource could not send the key of a secure cluster.
async function read(signal) {
  const stop = new AbortController();
  const watchdog = () => setTimeout(() => stop.abort(), SILENT_MS);
  let timer = watchdog();
  try {
    const { body } = await open("live", {}, AbortSignal.any([signal, stop.signal]));
    const reader = /** @type {ReadableStream} */ (body).pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (;;) {
      const { value, done } = await reader.read();
      if (done) throw new Error("the stream has ended");
      clearTimeout(timer);
      timer = watchdog();
      const events = (text + value).split("\n\n");
      text = events.pop() ?? "";
      const names = events.map(take);
      connected(null);
      // A browser has six connections for all tabs, so a hidden one only fetches the status for its title.
      if (document.hidden && names.includes("status")) return;
    }
  } finally {
    clearTimeout(timer);
    stop.abort();
  }
}

// Follows the cluster, in place of any earlier call.
async function follow() {
  following.abort();
  following = new AbortController();
  const { signal } = following;
  while (!signal.aborted) {
    try {
      await read(signal);
    } catch (error) {
      if (signal.aborted) return;
      const next = [{ text: "if it has exited, restart it: " }, { command: restartCommand }];
      connected(error.reason ? error : { message: "The dashboard process is not responding, so this data is stale.", next });
      if (error.reason === "UNAUTHENTICATED") return;
    }
    await new Promise((resolve) => setTimeout(resolve, document.hidden ? HIDDEN_EVERY_MS : RETRY_MS));
  }
}

// Shows an event, and returns its name.
function take(event) {
  const [name, json] = event.split("\n").map((line) => line.slice(line.indexOf(": ") + 2));
  const data = JSON.parse(json);
  if (name === "status") {
    toldAt = Date.now();
    roundsSince = 0;
    restartCommand = data.restart;
    if (showStatus(data) && view === "spaces") refreshSpaces();
  } else {
    roundsSince += 1;
    addSamples(data);
  }
  return name;
}

addEventListener("hashchange", ({ oldURL }) => {
  if (takeKey(new URL(oldURL).hash)) follow();
  route();
});
document.addEventListener("visibilitychange", () => { if (!document.hidden) follow(); });
byId("skip").addEventListener("click", (event) => {
  event.preventDefault(); // the fragment names the view
  byId("main").focus();
});
takeKey("");
startCluster(() => view === "cluster" && !document.hidden);
startDocuments(() => view === "documents" && !document.hidden);
startSpaces(() => view === "spaces" && !document.hidden);
follow();
route();
