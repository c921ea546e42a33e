// Documents: find one by its key or by what it holds, see it as somebody sees it, go back in its past, and ask why a value is what it is.

import { form, opening, reason, sender } from "/actions.js";
import { ask, byId, complaint, make, moment, plural, put, recent, size } from "/parts.js";

const FOLLOW_MS = 2_000;
const ROWS_AROUND = 40;
const MEMBERS_SHOWN_MAX = 200;
const COLUMNS_MAX = 8;
const OPEN_DEPTH = 3;

const shown = { name: "", about: null, commands: [], step: 0, newest: true, who: "", asked: false, asking: false };
let parts = null; // the elements of the document on the page

// find

let finding = 0;
let searched = ""; // the text that the documents in the list hold

async function find() {
  const space = byId("finder-space").value;
  if (!space) return;
  const note = byId("found-note");
  const prefix = byId("finder-key").value;
  const mine = ++finding;
  if (searched || !byId("found").hasChildNodes()) note.textContent = `Reading the documents of ${space} …`;
  try {
    const { found, told } = await (searched ? holding(space, prefix, searched) : beginning(space, prefix));
    if (mine !== finding) return; // somebody types on
    put(byId("found"), found, () => found.map(({ document: name, path, around }) =>
      make("li", {}, make("a", { href: addressOf(name), "data-name": name }, name.slice(space.length + 1), path ? make("small", {}, `${path}: ${around}`) : null))));
    markShown();
    note.textContent = told;
  } catch (error) {
    if (mine !== finding) return;
    note.textContent = error.message;
    if (error.reason !== "PERMISSION_DENIED" && !searched) tryAgain(find);
  }
}

async function beginning(space, prefix) {
  const { documents, more } = await ask("documents", { space, prefix });
  const none = prefix ? `No key in ${space} has this prefix.` : `${space} has no documents yet.`;
  return { found: documents.map((name) => ({ document: name })), told: more ? "There are more documents: enter a key prefix." : documents.length ? "" : none };
}

async function holding(space, prefix, text) {
  const { found, read, more } = await ask("search", { space, prefix, text });
  return { found, told: `Found in ${found.length} of ${plural(read, "document")}.${more ? " To search the others, enter a key prefix." : ""}` };
}

function markShown() {
  for (const link of byId("found").querySelectorAll("a")) link.ariaCurrent = link.dataset.name === shown.name ? "true" : null;
}

let again = 0;

/** A shard may just have lost its leader. Somebody who has gone to another page does not wait any more. */
function tryAgain(step) {
  const place = location.hash;
  clearTimeout(again);
  again = setTimeout(() => { if (location.hash === place) step(); }, FOLLOW_MS);
}

/** Where the page shows a document, or those of a space. */
export const addressOf = (name) => `#/documents/${name.split("/").map(encodeURIComponent).join("/")}`;

async function listSpaces(wanted) {
  const place = byId("finder-space");
  try {
    const { spaces, deploy } = await ask("spaces", { errors: 0 });
    put(place, spaces.map((each) => each.space), () => spaces.map((each) => make("option", { value: each.space }, each.space)));
    if (spaces.length === 0) byId("found-note").textContent = `No space is deployed yet: ${deploy}`;
  } catch (error) {
    // the owner of a space may not list all of them, but knows the name
    if (error.reason === "PERMISSION_DENIED") place.replaceWith(make("input", { id: place.id, value: wanted || place.value, autocomplete: "off", spellcheck: false }));
    else {
      byId("found-note").textContent = error.message;
      tryAgain(async () => { await listSpaces(wanted); find(); });
    }
  }
  if (wanted && (!place.options || [...place.options].some((each) => each.value === wanted))) byId(place.id).value = wanted;
}

export async function showDocuments(name) {
  const space = name.split("/")[0];
  if (name.includes("/") && name !== shown.name) openDocument(name);
  if (!name.includes("/")) closeDocument();
  const before = byId("finder-space").value;
  await listSpaces(space);
  if (searched && before === byId("finder-space").value) markShown(); // searching takes long
  else find();
}

// one document

function closeDocument() {
  shown.name = "";
  parts = null;
  byId("document").replaceChildren(make("div", { className: "empty" }, make("h2", {}, "No document selected"), make("p", { className: "quiet" },
    "Select a document to inspect its current state, any user's view of it, or any earlier state.")));
}

async function openDocument(name) {
  Object.assign(shown, { name, about: null, commands: [], step: 0, newest: true });
  parts = null;
  const place = byId("document");
  place.replaceChildren(make("p", { className: "quiet" }, `Reading the history of ${name} …`));
  try {
    await readMore();
    if (shown.name !== name) return;
    build(place);
    await goTo(shown.about.last);
  } catch (error) {
    if (shown.name === name) place.replaceChildren(make("h2", {}, name), complaint(error));
  }
}

// Reads the commands that are new. Returns whether there were any.
async function readMore() {
  const { name } = shown;
  const about = await ask("document", { name, after: shown.about?.last ?? 0 });
  if (shown.name !== name) return false;
  shown.about = about;
  shown.commands.push(...about.commands);
  return about.commands.length > 0;
}

function build(place) {
  const { about } = shown;
  const button = (text, label, move) => make("button", { type: "button", "aria-label": label, onclick: () => goTo(move()) }, text);
  parts = {
    facts: make("p", { className: "quiet facts" }),
    who: make("input", { type: "text", value: shown.who, placeholder: "full state, with private fields", autocomplete: "off", spellcheck: false, size: 30 }),
    slider: make("input", { type: "range", min: 1, value: about.last, "aria-label": "Time: position in the history" }),
    at: make("output", {}),
    back: button("‹", "One step back", () => shown.step - 1),
    forth: button("›", "One step forward", () => shown.step + 1),
    now: button("Now", "Back to the newest state", () => shown.about.last),
    value: make("div", { className: "value" }),
    why: make("section", { className: "why", "aria-label": "Why", hidden: true }),
    log: make("div", { className: "scroll log" }),
    undo: opening("Revert to this position", () => [form("back", "Revert", () => ({ document: shown.name, position: positionShown() }), [reason])]),
  };
  parts.undo.classList.add("undo");
  parts.who.setAttribute("list", "senders");
  parts.who.addEventListener("change", () => { shown.who = parts.who.value.trim(); goTo(shown.step); });
  parts.slider.addEventListener("input", () => goTo(Number(parts.slider.value)));
  const travel = about.why_not
    ? [make("p", { className: "notice" }, `Only your current view is available: ${about.why_not}.`)]
    : [
        make("div", { className: "travel" }, parts.back, parts.slider, parts.forth, parts.now),
        parts.at,
        parts.undo,
        make("label", { className: "who" }, "As seen by ", parts.who, make("datalist", { id: "senders" })),
      ];
  place.replaceChildren(make("h2", { className: "name" }, shown.name), parts.facts, ...travel, parts.value, parts.why, changes(), make("h3", {}, "History"), parts.log);
  showFacts();
}

const positionShown = () => shown.commands.find((each) => each.step === shown.step)?.position ?? "";

function changes() {
  const target = () => ({ document: shown.name });
  return opening("Send a message or answer an ask", () => [
    form("send", "Send", target, [["channel", "message", { size: 16 }], sender, ["value", "parameters, as JSON", { code: true, placeholder: '{"text": "hello"}', required: false }]]),
    form("answer", "Answer", target, [sender, ["value", "answer to the oldest ask, as JSON", { code: true, placeholder: '"yes"' }]]),
  ]);
}

function showFacts() {
  const { about } = shown;
  const facts = [about.deleted ? "deleted" : null, about.frozen ? "frozen: rejects commands" : null, `shard ${about.shard}`, size(about.state_bytes), plural(about.last, "command"), `code ${about.code_hash.slice(0, 8)}`];
  parts.facts.textContent = facts.filter(Boolean).join("  ·  ");
  const senders = [...new Set(shown.commands.map((each) => each.sender))].slice(-50);
  const list = byId("senders");
  if (list) put(list, senders, () => senders.map((each) => make("option", { value: each })));
  parts.slider.max = about.last;
}

async function goTo(step) {
  shown.step = Math.min(Math.max(1, step), shown.about.last);
  shown.newest = shown.step === shown.about.last;
  parts.undo.open = false; // its command names the moment
  parts.undo.lastChild.replaceChildren();
  showPlace();
  shown.asked = true;
  if (!shown.asking) await showWanted();
}

// One question at a time: whoever drags the slider wants the last place, and not all that were passed.
async function showWanted() {
  shown.asking = true;
  while (shown.asked) {
    shown.asked = false;
    const { name, step, who } = shown;
    try {
      const past = await ask("past", { name, step, as: who });
      if (parts && shown.name === name) showValue(past);
    } catch (error) {
      if (parts && shown.name === name) put(parts.value, error, () => complaint(error));
    }
  }
  shown.asking = false;
}

function showPlace() {
  const { step, about, commands } = shown;
  const command = commands.find((each) => each.step === step);
  parts.slider.value = step;
  parts.now.disabled = parts.forth.disabled = shown.newest;
  parts.back.disabled = step <= 1; // 0: no command is left
  parts.undo.hidden = shown.newest;
  const told = command ? `${moment(command.time_ms)}, ${command.sender}: ${command.what}` : "";
  parts.slider.setAttribute("aria-valuetext", `${step} of ${about.last}. ${told}`);
  put(parts.at, [step, about.last, told], () => [make("strong", {}, shown.newest ? "now" : `${step} of ${about.last}`), make("span", { className: "quiet" }, told)]);
  const first = Math.max(0, commands.findIndex((each) => each.step === step) - ROWS_AROUND);
  const rows = commands.slice(first, first + 2 * ROWS_AROUND).toReversed();
  put(parts.log, [rows, step], () => make("table", { className: "plain", "aria-label": "Commands, newest first" },
    make("thead", {}, make("tr", {}, ["position", "time", "sender", "command", "outcome"].map((name) => make("th", { scope: "col" }, name)))),
    make("tbody", {}, rows.map((each) => make("tr", { "aria-current": each.step === step ? "true" : null },
      make("th", { scope: "row" }, make("button", { type: "button", className: "link", "aria-label": `Show the document at ${each.position}`, onclick: () => goTo(each.step) }, each.position)),
      make("td", { title: moment(each.time_ms) }, recent(each.time_ms)), make("td", {}, each.sender), make("td", { className: "what" }, each.what),
      make("td", {}, each.code === "OK" ? "ok" : make("span", { className: "bad", title: each.answer }, each.code)))))));
  reveal(parts.log, "[aria-current]");
}

// values

function showValue(past) {
  const { value, changed, roles_unknown: unknown } = past;
  put(parts.value, past, () => {
    if (value === null) return make("p", { className: "quiet" }, "The document was deleted at this position.");
    const gone = changed.filter((path) => at(value, path) === undefined);
    const withheld = unknown && make("p", { className: "quiet" }, `The history has no verdicts of viewers, so whatever depends on ${unknown.join(", ")} is withheld. Use moot doc show --role.`);
    return [withheld, tree(value, "", changed, 0), gone.length ? make("p", { className: "quiet" }, `removed: ${gone.join(", ")}`) : null].filter(Boolean);
  });
  reveal(parts.value, ".changed");
}

// Scrolls within a box, and leaves the page where it is.
function reveal(box, selector) {
  const found = box.querySelector(selector);
  const below = found ? found.getBoundingClientRect().top - box.getBoundingClientRect().top : 0;
  if (below < 0 || below > box.clientHeight - 30) box.scrollTop += below - box.clientHeight / 2;
}

const steps = (path) => path.split("/").slice(1).map((each) => each.replaceAll("~1", "/").replaceAll("~0", "~"));
const at = (value, path) => steps(path).reduce((one, name) => one?.[name], value);

const below = (path, name) => `${path}/${name.replaceAll("~", "~0").replaceAll("/", "~1")}`;
const isPlain = (value) => typeof value !== "object" || value === null || Object.keys(value).length === 0;
const isNew = (path, changed) => changed.some((each) => path === each || path.startsWith(`${each}/`));
const mark = (path, changed) => (isNew(path, changed) ? make("span", { className: "changed" }, "changed") : null);

function tree(value, path, changed, depth) {
  const entries = Object.entries(value);
  if (entries.length === 0) return make("span", { className: "quiet" }, "empty");
  const columns = [...new Set(entries.flatMap(([, row]) => (isPlain(row) ? [] : Object.keys(row))))];
  if (columns.length && columns.length <= COLUMNS_MAX && entries.every(([, row]) => !isPlain(row) && !Array.isArray(row) && Object.values(row).every(isPlain))) return records(entries, columns, path, changed);
  const rows = entries.slice(0, MEMBERS_SHOWN_MAX).map(([name, each]) => member(name, each, below(path, name), changed, depth));
  if (entries.length > MEMBERS_SHOWN_MAX) rows.push(make("li", { className: "quiet" }, `and ${plural(entries.length - MEMBERS_SHOWN_MAX, "more value")}`));
  return make("ul", { className: "tree" }, rows);
}

// Records of one shape: one in each row, the last one first.
function records(entries, columns, path, changed) {
  const rows = entries.toReversed().slice(0, MEMBERS_SHOWN_MAX).map(([name, row]) => make("tr", {},
    make("th", { scope: "row" }, make("span", { className: "key", title: name }, name.length > 12 ? `${name.slice(0, 6)}…` : name), mark(below(path, name), changed)),
    columns.map((column) => make("td", {}, column in row ? leaf(row[column], below(below(path, name), column)) : ""))));
  const hidden = entries.length - MEMBERS_SHOWN_MAX;
  return make("div", {}, make("table", { className: "plain records", "aria-label": path }, make("thead", {}, make("tr", {}, make("th", { scope: "col" }, "key"), columns.map((column) => make("th", { scope: "col" }, column)))), make("tbody", {}, rows)),
    hidden > 0 ? make("p", { className: "quiet" }, `and ${plural(hidden, "earlier record")}`) : null);
}

function leaf(value, path) {
  const text = typeof value === "string" && value !== "" ? value : JSON.stringify(value);
  return make("button", { type: "button", className: "leaf", title: "Show the commands that set this value", "aria-label": `Why is ${path} ${text}?`, onclick: () => explain(path) }, text);
}

function member(name, value, path, changed, depth) {
  if (!isPlain(value)) {
    const inside = changed.some((each) => each.startsWith(`${path}/`));
    const count = Object.keys(value).length;
    return make("li", {}, make("details", { open: depth < OPEN_DEPTH && (count <= 20 || inside) }, make("summary", {}, make("span", { className: "key" }, name), make("span", { className: "quiet" }, ` ${count}`), mark(path, changed)), tree(value, path, changed, depth + 1)));
  }
  return make("li", {}, make("span", { className: "key" }, name), leaf(value, path), mark(path, changed));
}

async function explain(path) {
  const { name } = shown;
  parts.why.hidden = false;
  const close = make("button", { type: "button", className: "end", onclick: () => { parts.why.hidden = true; } }, "Close");
  const head = make("div", { className: "bar" }, make("h3", {}, "Commands that set ", make("code", {}, path)), close);
  parts.why.replaceChildren(head, make("p", { className: "quiet" }, "Replaying the history …"));
  parts.why.scrollIntoView({ block: "nearest" });
  try {
    const { causes } = await ask("why", { name, path });
    if (shown.name !== name) return;
    const rows = causes.map((cause) => make("li", {},
      make("button", { type: "button", className: "link", "aria-label": `Show the document at ${cause.position}`, onclick: () => goTo(cause.step) }, cause.position),
      make("div", {}, make("p", {}, make("strong", {}, cause.sender), ` ${cause.what}`), make("p", { className: "change" }, make("code", {}, cause.before ?? "nothing"), " → ", make("code", {}, cause.after ?? "nothing")), make("p", { className: "quiet" }, moment(cause.time_ms)))));
    const repair = opening("Edit this value", () => [form("repair", "Apply", () => ({ document: name, path }), [["value", "new value, as JSON", { code: true }], reason])]);
    parts.why.replaceChildren(head, rows.length ? make("ol", {}, rows) : make("p", { className: "quiet" }, "No command has set this value: it is the initial value, or it is computed for each viewer."), repair);
  } catch (error) {
    parts.why.replaceChildren(head, complaint(error));
  }
}

export function startDocuments(isShown) {
  byId("finder").addEventListener("submit", (event) => {
    event.preventDefault();
    searched = byId("finder-text").value.trim();
    find();
  });
  byId("finder-key").addEventListener("input", () => { if (!searched) find(); });
  byId("finder-text").addEventListener("input", ({ target }) => { if (searched && !target.value) target.form.requestSubmit(); });
  byId("finder").addEventListener("change", ({ target }) => {
    if (target.id !== "finder-space") return;
    byId("finder-key").value = "";
    find();
  });
  const follow = async () => {
    if (isShown() && parts) {
      try {
        const { about } = shown;
        const more = await readMore();
        if (about.why_not !== shown.about.why_not) await openDocument(shown.name); // it has become too long
        else if (more) {
          showFacts();
          if (shown.newest) await goTo(shown.about.last); // also if somebody pressed Now meanwhile
          else showPlace();
        }
      } catch { /* the verdict says what is wrong with the cluster */ }
    }
    setTimeout(follow, FOLLOW_MS);
  };
  follow();
}
