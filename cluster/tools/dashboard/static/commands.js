// Renders a document's commands: a page of its history, and those that set one value.

import { make, moment, recent } from "./parts.js";

/** A text of any length, which scrolls if it is long. */
export const long = (...content) => make("div", { className: "long" }, ...content);

const positionLink = ({ position, step }, goTo) =>
  make("button", { type: "button", className: "link", "aria-label": `Show the document at ${position}`, onclick: () => goTo(step) }, position);

function outcome({ code, answer }) {
  const word = code === "OK" ? "ok" : make("span", { className: "bad" }, code);
  return [word, ["", "null", "{}"].includes(answer) ? null : long(make("span", { className: "quiet" }, answer))];
}

/** current: the position that is shown. goTo(step) is called when the user clicks a position. */
export function commandTable(commands, current, goTo) {
  if (!commands.length) return make("p", { className: "quiet" }, "The nodes have no commands for this part of the history.");
  const head = ["position", "time", "sender", "command", "outcome"].map((name) => make("th", { scope: "col" }, name));
  const rows = commands.map((each) => make("tr", { "data-key": each.position, "aria-current": each.position === current ? "true" : null },
    make("th", { scope: "row" }, positionLink(each, goTo)),
    make("td", { className: "when", title: moment(each.time_ms) }, recent(each.time_ms)),
    make("td", { className: "sender" }, each.sender),
    make("td", { className: "what" }, long(each.what)),
    make("td", { className: "outcome" }, outcome(each))));
  return make("table", { className: "plain", "aria-label": "Commands, newest first" }, make("thead", {}, make("tr", {}, head)), make("tbody", {}, rows));
}

/** For `goTo`, see `commandTable`. */
export function causeList(causes, goTo) {
  const version = (json) => make("code", {}, json ?? "nothing");
  return make("ol", {}, causes.map((cause) => make("li", { "data-key": cause.position },
    positionLink(cause, goTo),
    make("div", {},
      long(make("strong", {}, cause.sender), ` ${cause.what}`),
      long(version(cause.before), " → ", version(cause.after)),
      make("p", { className: "quiet" }, moment(cause.time_ms))))));
}
