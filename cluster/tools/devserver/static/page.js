// The page of `moot dev`. It shows one document as several principals see it, with forms made from the schema of the deployed code.
// Each principal is a client of its own. What the client does not know (the code, the log, asks) comes from /api.
//
// One loop polls the server and derives the page from its responses, so no sequence of saves, restarts or failures needs a reload.

import { beginLog, clearLog, refreshLog, showPast } from "./log.js";
import { about, ask, byId, declared, make, page, query, say, whos } from "./parts.js";
import { Viewer } from "./viewer.js";

const POLL_MS = 250;
const BADGES = { deployed: "", upgrade_failed: ", upgrade failed" };
const NOT_DEPLOYED = ", latest save not deployed";

const given = new URLSearchParams(location.search);
/** The space that the user selected. It outlasts saves that lack its class. */
let wantedSpace = given.get("space") ?? "";
/** What the page shows: the server's cluster ID, its revision of the code, and its last news as text. */
const shown = { cluster: "", code: 0, news: "" };
/** The user's latest request to the server. The loop waits for it. */
let request = Promise.resolve();

async function follow() {
  for (;;) {
    const hurried = new Promise((resolve) => (page.hurry = resolve));
    await request;
    try {
      await refresh();
      say(byId("problem"), "");
    } catch (error) {
      if (!error.reason) reportError(error);
      lose(error);
    }
    await Promise.race([hurried, new Promise((resolve) => setTimeout(resolve, POLL_MS))]);
  }
}

async function refresh() {
  const { selection } = page;
  const news = await ask(`/api/news?${about()}`);
  const isRestart = news.cluster !== shown.cluster;
  const isNewCode = isRestart || news.code !== shown.code || page.isDown;
  const code = isNewCode ? await ask("/api/code") : page.code;
  if (selection !== page.selection) return;

  const isDeployment = code.saves !== page.code?.saves;
  const spaces = Object.keys(code.spaces);
  const space = spaces.includes(wantedSpace) ? wantedSpace : (spaces[0] ?? "");
  const isOtherSpace = space !== page.space;
  Object.assign(shown, { cluster: news.cluster, code: news.code });
  Object.assign(page, { code, space, isDown: false });
  if (isRestart || isOtherSpace) select();
  if (isNewCode || isOtherSpace) showCode();
  if (isOtherSpace) return; // the news is about another document

  page.news = news;
  const text = JSON.stringify(news);
  for (const viewer of page.viewers) viewer.follow(isDeployment);
  if (text === shown.news) return;
  shown.news = text;
  for (const viewer of page.viewers) viewer.draw();
  await Promise.all([refreshLog(), ...page.viewers.map((viewer) => viewer.refreshAsks())]);
}

/** Stops showing the document. Closing the clients keeps their unsent messages from reaching the documents of a later server. */
function leave() {
  page.selection++;
  page.news = undefined;
  shown.news = "";
  for (const viewer of page.viewers) viewer.close();
  clearLog();
}

function lose(error) {
  say(byId("problem"), error.message);
  if (page.isDown) return;
  page.isDown = true;
  leave();
  showBadge("not connected", true);
  byId("findings").hidden = true;
}

/** Turns to the selected document. */
function select() {
  leave();
  for (const viewer of page.viewers) viewer.forgetOutcome();
  remember();
  page.hurry();
}

function remember() {
  const values = whos();
  if (page.key !== "main") values.push(["key", page.key]);
  if (wantedSpace) values.push(["space", wantedSpace]);
  history.replaceState(null, "", `/?${query(values)}`);
}

function showBadge(text, isStale) {
  say(byId("save"), text);
  byId("save").classList.toggle("stale", isStale);
}

function showCode() {
  const { path, saves, spaces, state, summary, findings, pending_plan: plan } = page.code;
  const { document: name, description, version } = declared() ?? {};
  byId("document").textContent = name ?? "moot dev";
  document.title = name ? `${name} – moot dev` : "moot dev";
  byId("description").textContent = name ? description.split("\n\n")[0] : path;
  showBadge(name ? `version ${version}, save ${saves}${BADGES[state] ?? NOT_DEPLOYED}` : "not deployed", state !== "deployed");
  byId("save").title = path;
  const choices = Object.entries(spaces).map(([space, one]) => make("option", { value: space, selected: space === page.space }, one.document));
  byId("space").replaceChildren(...choices);
  byId("choice").hidden = choices.length < 2;
  byId("findings").hidden = findings === "";
  byId("consent").hidden = !plan;
  say(byId("findings-summary"), summary);
  say(byId("findings-text"), findings);
}

/** Sends a request whose result the next news shows. */
function post(path, body) {
  request = ask(path, body).catch(lose);
  page.hurry();
}

function principalChanged() {
  page.selection++;
  shown.news = "";
  remember();
  showPast();
  page.hurry();
}

/** Ignores the second click of a double click, which would send an emptied form, or hit the button that has taken its place. */
function ignoreRepeatedClick(event) {
  if (event.detail < 2 || !event.target.closest("button")) return;
  event.preventDefault();
  event.stopPropagation();
}

function begin() {
  const names = given.getAll("as").filter(Boolean);
  page.key = byId("key").value = given.get("key") || "main";
  page.viewers = (names.length ? names : ["alice", "ben"]).map((name) => new Viewer(name, principalChanged));
  byId("viewers").replaceChildren(...page.viewers.map((viewer) => viewer.element));
  beginLog();

  addEventListener("click", ignoreRepeatedClick, { capture: true });
  addEventListener("visibilitychange", () => page.hurry()); // browsers slow the timers of hidden tabs
  byId("space").addEventListener("change", () => {
    wantedSpace = byId("space").value;
    select();
  });
  byId("key").addEventListener("change", () => {
    page.key = byId("key").value ||= "main";
    select();
  });
  byId("consent").addEventListener("click", () => post("/api/consent", { digest: page.code.pending_plan }));
  byId("restart").addEventListener("click", () => {
    if (confirm("Delete all documents and restart with the latest code?")) post("/api/restart", {});
  });
  follow();
}

begin();
