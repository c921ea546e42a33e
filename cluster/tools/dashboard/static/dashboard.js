// Begins here: follows the cluster, and shows the view that the address names: #/, #/documents/SPACE/KEY or #/spaces.

import { addSamples, showStatus, startCluster } from "/cluster.js";
import { showDocuments, startDocuments } from "/documents.js";
import { byId, complaint, open, put, time } from "/parts.js";
import { showSpaces } from "/spaces.js";

const RETRY_MS = 1_000;
const SILENT_MS = 8_000;
const LATE_ROUNDS = 4; // each round should bring rates and a status
const SPACES_EVERY_MS = 10_000;
const ENDED = { reason: "UNREACHABLE", message: "The dashboard process has exited, so this data is stale.", next: [{ text: "restart it: " }, { command: "moot dashboard" }] };
const VIEWS = ["cluster", "documents", "spaces"];
let view = "cluster";
let toldAt = null; // when the last status came
let roundsSince = 0;

function route() {
  const [, name, ...rest] = location.hash.slice(1).split("/");
  view = VIEWS.includes(name) ? name : "cluster";
  for (const each of VIEWS) byId(each).hidden = each !== view;
  for (const link of document.querySelectorAll("nav a")) link.toggleAttribute("aria-current", link.dataset.view === view);
  document.body.dataset.view = view;
  byId("verdict-more").hidden = view === "cluster";
  if (view === "documents") showDocuments(rest.map(decodeURIComponent).join("/"));
  if (view === "spaces") showSpaces();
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
}

// Reads Server-Sent Events. EventSource could not send the key of a secure cluster.
async function follow() {
  const stop = new AbortController();
  let watchdog = 0;
  const heard = () => {
    clearTimeout(watchdog);
    watchdog = setTimeout(() => stop.abort(), SILENT_MS);
  };
  try {
    heard();
    const response = await open("live", {}, stop.signal);
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let text = "";
    for (;;) {
      const { value, done } = await reader.read();
      if (done) break;
      heard();
      text += value;
      const events = text.split("\n\n");
      text = events.pop();
      for (const event of events) take(event);
      connected(null);
    }
    throw ENDED;
  } catch (error) {
    connected(error.reason ? error : ENDED);
    if (error.reason === "UNAUTHENTICATED") return;
  } finally {
    clearTimeout(watchdog);
  }
  setTimeout(follow, RETRY_MS);
}

function take(event) {
  const [name, data] = event.split("\n").map((line) => line.slice(line.indexOf(": ") + 2));
  if (name === "status") {
    [toldAt, roundsSince] = [Date.now(), 0];
    showStatus(JSON.parse(data));
  }
  if (name === "samples") {
    roundsSince += 1;
    addSamples(JSON.parse(data));
  }
}

addEventListener("hashchange", route);
setInterval(() => { if (view === "spaces" && !document.hidden) showSpaces(); }, SPACES_EVERY_MS);
startCluster(() => view === "cluster" && !document.hidden);
startDocuments(() => view === "documents" && !document.hidden);
follow();
route(); // last, because it throws if the address is broken
