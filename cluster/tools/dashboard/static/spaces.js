// The spaces, and recent errors of their code.

import { addressOf } from "/documents.js";
import { ask, byId, complaint, make, moment, plural, put, state } from "/parts.js";

export async function showSpaces() {
  const place = byId("spaces-list");
  let spaces, deploy;
  try {
    ({ spaces, deploy } = await ask("spaces", { errors: 1 }));
  } catch (error) {
    put(place, error, () => complaint(error));
    return;
  }
  const failing = (space) => space.errors?.length ?? 0;
  spaces.sort((one, other) => Number(failing(other) > 0) - Number(failing(one) > 0)); // those with errors first
  put(place, spaces, () => (spaces.length ? spaces.map(showSpace) : make("p", { className: "quiet" }, `No space is deployed yet: ${deploy}`)));
}

function showSpace(space) {
  const count = space.errors?.length ?? 0;
  const told = space.errors === null ? make("span", { className: "quiet" }, "failure data is unavailable") : count ? make("span", {}, state("error"), ` ${plural(count, "recent failure")}`) : state("no failures");
  const head = [
    make("h3", {}, make("a", { href: addressOf(space.space) }, space.space)),
    make("span", { className: "quiet" }, `version ${space.version}, by ${space.deployed_by}, ${moment(space.deployed_at_ms)}`),
    make("span", { className: "end" }, told),
  ];
  return make("article", { className: "space" }, make("div", { className: "bar" }, head), alike(space.errors ?? []).map(showError));
}

const lastLine = (error) => error.traceback.trim().split("\n").at(-1);

// Failures of one handler with one traceback, each group the newest first. One bug would else hide all others.
function alike(errors) {
  const groups = new Map();
  for (const error of errors) {
    const key = `${error.channel} ${error.traceback}`;
    groups.set(key, [...(groups.get(key) ?? []), error]);
  }
  return [...groups.values()];
}

function showError([error, ...earlier]) {
  const what = `${error.channel.replace(/^-/, "") || "create"} by ${error.sender}`;
  const again = earlier.length ? `, and ${plural(earlier.length, "earlier occurrence")}` : "";
  const hasKey = error.document.indexOf("/") < error.document.length - 1; // the gate of an aggregate belongs to no document
  const place = hasKey ? [make("a", { href: addressOf(error.document) }, error.document), ` at ${error.position}, `] : [];
  return make("details", { className: "failure" },
    make("summary", {}, make("strong", {}, lastLine(error)), make("span", { className: "quiet" }, ` ${what}, ${moment(error.time_ms)}${again}`)),
    make("p", {}, ...place, `error id ${error.error_id}`),
    make("pre", { tabIndex: 0, "aria-label": "Traceback" }, error.traceback));
}
