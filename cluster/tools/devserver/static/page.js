// The page of `moot dev`. It shows one document as several principals see it, with forms made from the schema of the deployed code.
// Each principal is a client of its own. What the client does not know (the code, the log, questions) comes from /api.

import { backToNow, goTo, refreshAsks, scheduleLog, showPast } from "/log.js";
import { about, ask, byId, declared, make, page, query, whos } from "/parts.js";
import { Viewer } from "/viewer.js";

const RETRY_MS = 1000;

/** Hears of new code, and of whatever is done with the document. */
function follow() {
  page.news?.close();
  page.position = undefined;
  const path = `/api/news?${about()}`;
  const news = (page.news = new EventSource(path));
  news.addEventListener("code", (event) => takeCode(JSON.parse(event.data)));
  news.addEventListener("log", (event) => {
    page.position = JSON.parse(event.data).position;
    page.viewers.forEach((viewer) => viewer.lookAgain());
    scheduleLog();
  });
  news.onerror = () => {
    if (news === page.news && news.readyState === EventSource.CLOSED) ask(path).catch((error) => page.viewers[0].complain("watch", error));
  };
}

/** Shows another document, maybe of another type. */
function open() {
  page.step = null;
  follow();
  page.viewers.forEach((viewer) => viewer.open());
  remember();
}

function takeCode(code) {
  if (JSON.stringify(page.code) === JSON.stringify(code)) return;
  page.code = code;
  const spaces = Object.keys(code.spaces);
  const isOther = !spaces.includes(page.space);
  if (isOther) {
    const wanted = new URLSearchParams(location.search).get("space");
    page.space = spaces.includes(wanted) ? wanted : (spaces[0] ?? "");
  }
  showCode();
  if (isOther) return open();
  page.viewers.forEach((viewer) => {
    viewer.follow();
    viewer.take();
  });
}

function showCode() {
  const { path, saves, spaces, findings, pending_plan: pendingPlan, needs_fresh_start: needsFreshStart } = page.code;
  const { document: name, description, version } = declared() ?? {};
  byId("document").textContent = name ?? "moot dev";
  document.title = name ? `${name} – moot dev` : "moot dev";
  byId("description").textContent = name ? description.split("\n\n")[0] : path;
  byId("save").textContent = name ? `version ${version}, save ${saves}` : "not deployed";
  byId("save").title = path;
  byId("save").classList.toggle("stale", findings !== "");
  const choices = Object.entries(spaces).map(([space, one]) => make("option", { value: space, selected: space === page.space }, one.document));
  byId("space").replaceChildren(...choices);
  byId("choice").hidden = choices.length < 2;
  byId("findings").hidden = findings === "";
  byId("consent").hidden = !pendingPlan;
  byId("findings-text").textContent = findings;
  byId("findings-note").textContent = needsFreshStart
    ? "Existing documents cannot be upgraded to this code. Make the changes listed below, or start over to delete them."
    : name ? "The previous code is still running. Fix the problems and save again." : "Fix the problems and save the file again.";
}

function remember() {
  const values = whos();
  if (page.key !== "main") values.push(["key", page.key]);
  if (Object.keys(page.code?.spaces ?? {}).length > 1) values.push(["space", page.space]);
  history.replaceState(null, "", `/?${query(values)}`);
}

async function begin() {
  const given = new URLSearchParams(location.search);
  const names = given.getAll("as").filter(Boolean);
  page.key = given.get("key") || "main";
  byId("key").value = page.key;
  const changed = () => {
    remember();
    refreshAsks();
    if (page.step !== null) showPast();
  };
  page.viewers = (names.length ? names : ["alice", "ben"]).map((name) => new Viewer(name, changed));
  byId("viewers").replaceChildren(...page.viewers.map((viewer) => viewer.element));
  page.viewers.forEach((viewer) => viewer.enter());
  byId("slider").addEventListener("input", (event) => {
    const step = Number(event.target.value);
    if (step >= page.steps) backToNow();
    else goTo(step);
  });
  byId("now").addEventListener("click", backToNow);
  byId("space").addEventListener("change", (event) => {
    page.space = event.target.value;
    showCode();
    open();
  });
  byId("key").addEventListener("change", (event) => {
    page.key = event.target.value.trim() || "main";
    open();
  });
  byId("consent").addEventListener("click", async () => {
    try {
      takeCode(await ask("/api/consent", { digest: page.code.pending_plan }));
    } catch (error) {
      page.viewers[0].complain("deploy", error);
    }
  });
  byId("restart").addEventListener("click", async () => {
    if (!confirm("Delete all documents and restart with the latest code?")) return;
    page.step = null;
    page.news?.close();
    page.position = undefined;
    page.viewers.forEach((viewer) => viewer.enter()); // whoever still follows the document may create it again at once
    try {
      takeCode(await ask("/api/restart", {}));
    } catch (error) {
      page.viewers[0].complain("start over", error);
    }
    follow();
  });
  load();
}

/** Gets the code, which says what there is to follow. `moot dev` may be just starting again. */
async function load() {
  const [viewer] = page.viewers;
  let code;
  try {
    code = await ask("/api/code");
  } catch (error) {
    viewer.complain("code", error);
    setTimeout(load, RETRY_MS);
    return;
  }
  viewer.outcome.hidden = true;
  takeCode(code);
}

begin();
