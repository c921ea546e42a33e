// The spaces, with their pending commands and the recent failures of their code: see failures.py.

import { addressOf } from "./documents.js";
import { ask, byId, complaint, make, moment, more, plural, put, state, step, table } from "./parts.js";
import { legible } from "./values.js";

const REFRESH_MS = 10_000;
const SPACES_PER_CALL = 20;
const ROWS_FIRST = 10;
const ROWS_MORE = 100;
const REFUSALS = ["UNAUTHENTICATED", "TOKEN_EXPIRED", "PERMISSION_DENIED", "INVALID_NAME"];

let named = ""; // the space in the URL, for a user who may not list the spaces
let shown = null; // {spaces, deploy}
let pendingShown = ROWS_FIRST;
const rowsShown = new Map(); // for each list that the user has continued
let requests = 0;

export function showSpaces(space) {
  if (space !== named) shown = null;
  named = space;
  if (space) byId("spaces-name").value = space;
  refreshSpaces();
}

async function listSpaces() {
  try {
    return await ask("spaces");
  } catch (error) {
    if (error.reason !== "PERMISSION_DENIED") throw error;
    return { spaces: named ? [{ space: named }] : [], isDenied: true };
  }
}

async function load() {
  const listed = await listSpaces();
  for (let first = 0; first < listed.spaces.length; first += SPACES_PER_CALL) {
    const some = listed.spaces.slice(first, first + SPACES_PER_CALL);
    const failures = await ask("failures", [...some.map(({ space }) => ["space", space]), ["limit", pendingShown]]);
    for (const each of some) Object.assign(each, failures[each.space]);
  }
  const rank = (space) => (space.pending.length ? 2 : Number(unresolved(space) > 0));
  listed.spaces.sort((one, other) => rank(other) - rank(one));
  return listed;
}

export async function refreshSpaces() {
  const mine = ++requests;
  const { listed, error } = await load().then((listed) => ({ listed, error: null }), (error) => ({ listed: null, error }));
  if (mine !== requests) return;
  if (listed || REFUSALS.includes(error.reason)) shown = listed; // in an outage, an operator may be reading a traceback
  put(byId("spaces-error"), error, () => (error ? complaint(error) : null));
  byId("spaces-list").classList.toggle("stale", Boolean(error));
  if (listed) byId("spaces-finder").hidden = !listed.isDenied;
  render();
}

function render() {
  put(byId("spaces-list"), [shown, [...rowsShown]], () => {
    if (!shown?.deploy || shown.spaces.length) return shown?.spaces.map(showSpace);
    return make("p", { className: "quiet" }, `No space is deployed yet: ${shown.deploy}`);
  });
}

const unresolved = (space) => space.groups.filter((group) => group.state !== "not pending").flatMap((group) => group.occurrences).length;

function summary(space) {
  if (space.pending.length) return [state("error"), ` ${space.more ? "more than " : ""}${plural(space.pending.length, "pending command")}`];
  if (unresolved(space)) return [state("warning"), ` ${plural(unresolved(space), "recent failure")}`];
  if (space.gaps.length) return state("unknown");
  return state(space.groups.length ? "nothing pending" : "no failures");
}

function showSpace(space) {
  const head = make("div", { className: "bar" },
    make("h3", {}, make("a", { href: addressOf(space.space) }, space.space)),
    space.deployed_by ? make("span", { className: "quiet" }, `version ${space.version}, by ${space.deployed_by}, ${moment(space.deployed_at_ms)}`) : null,
    make("span", { className: "end" }, summary(space)));
  const [groups, others] = continued(space.space, space.groups);
  return make("article", { className: "space", "data-key": space.space }, head,
    space.gaps.map((gap) => make("p", { className: "quiet gap" }, gap)),
    space.pending.length ? showPending(space) : null,
    groups.map((group) => showGroup(space.space, group)),
    others);
}

// Returns the rows of a list that are shown, and the button that shows more, if there are any.
function continued(list, rows) {
  const count = rowsShown.get(list) ?? ROWS_FIRST;
  const showMore = () => {
    rowsShown.set(list, count + ROWS_MORE);
    render();
  };
  return [rows.slice(0, count), rows.length > count ? more(`Show more of ${rows.length}`, showMore) : null];
}

// The gate of an aggregate belongs to no document, so its key is empty.
const link = (name) => (name.indexOf("/") < name.length - 1 ? make("a", { href: addressOf(name) }, legible(name)) : "–");

function showPending(space) {
  const showMore = () => {
    pendingShown += ROWS_MORE;
    refreshSpaces();
  };
  return make("div", { className: "pending" },
    make("p", {}, make("strong", {}, "These commands have failed, and are not retried")),
    table(`Pending commands of ${space.space}`, [
      ["document", (row) => link(`${space.space}/${row.key}`)],
      ["position", (row) => row.position],
      ["time", (row) => moment(row.time_ms)],
      ["command", (row) => row.what],
      ["error", (row) => row.cause ?? (row.error_id ? `${row.error_id}: the traceback is unavailable` : "–")],
    ], space.pending),
    space.more ? more("Show more", showMore) : null,
    step(space.next));
}

function showGroup(space, group) {
  const [newest, ...earlier] = group.occurrences;
  const what = `${group.channel.replace(/^-/, "") || "create"} by ${newest.sender}`;
  const again = earlier.length ? `, and ${plural(earlier.length, "earlier occurrence")}` : "";
  const [rows, others] = continued(`${space} ${group.key}`, group.occurrences);
  return make("details", { className: "failure", "data-key": group.key, "data-state": group.state },
    make("summary", {}, state(group.state), " ", make("strong", {}, newest.cause), make("span", { className: "quiet" }, ` ${what}, ${moment(newest.time_ms)}${again}`)),
    make("pre", { tabIndex: 0, "aria-label": "Traceback" }, group.traceback),
    table("Occurrences", [
      ["document", (row) => link(row.document)],
      ["position", (row) => row.position],
      ["time", (row) => moment(row.time_ms)],
      ["sender", (row) => row.sender],
      ["error id", (row) => row.error_id],
      ["error", (row) => row.cause],
    ], rows, (row) => ({ "data-key": row.error_id })),
    others);
}

export function startSpaces(isShown) {
  byId("spaces-finder").addEventListener("submit", (event) => {
    event.preventDefault();
    location.hash = `#/spaces/${encodeURIComponent(byId("spaces-name").value)}`;
  });
  const look = async () => {
    const began = performance.now();
    if (isShown()) await refreshSpaces();
    setTimeout(look, Math.max(REFRESH_MS, 10 * (performance.now() - began))); // it asks every shard about every space
  };
  setTimeout(look, REFRESH_MS);
}
