// Shows the components of the manual, presses their button, and prints what they show. The address is that of the document's page.
import { readFileSync, writeFileSync } from "node:fs";
import { useAttempt, useNow } from "moot-client/react";
import React from "react";
import TestRenderer, { act } from "react-test-renderer";
import { compile } from "svelte/compiler";
import { render } from "svelte/server";
import typescript from "typescript";

globalThis.location = new URL(process.argv[2]);
globalThis.IS_REACT_ACT_ENVIRONMENT = true;

const { clicks } = await import("./clicks.js");
const shows = (count) =>
  new Promise((resolve) => {
    const stop = clicks.subscribe((view) => view?.count === count && setTimeout(() => resolve(stop())));
  });

const options = { jsx: typescript.JsxEmit.ReactJSX, module: typescript.ModuleKind.ESNext, target: typescript.ScriptTarget.ES2022 };
writeFileSync("react.js", typescript.transpile(readFileSync("Clicks.jsx", "utf8"), options));
const { Clicks } = await import("./react.js");
let shown;
await act(async () => {
  shown = TestRenderer.create(React.createElement(Clicks));
  await shows(0);
});
const button = shown.root.findByType("button");
const react = [button.children.join("")];
await act(async () => {
  await Promise.all([button.props.onClick(), button.props.onClick()]); // a double click counts once
  await shows(1);
});
react.push(button.children.join(""));
const status = shown.toJSON().children.at(-1);

// A refusal ends with its subject, even if it arrives later, and at the next attempt.
let hook;
const Action = ({ round }) => void (hook = useAttempt(round));
const enter = (round) => act(async () => shown.update(React.createElement(Action, { round })));
const refuse = () => Promise.reject(new Error("too late"));
const attempts = [];
const note = async (step) => attempts.push([await act(step), hook.problem]);
await enter(1);
await note(() => hook.attempt(refuse));
await enter(2);
await note(async () => hook.isPending);
let release, late;
await act(async () => void (late = hook.attempt(() => new Promise((resolve) => (release = resolve)).then(refuse))));
await enter(3);
await note(() => (release(), late));
await act(() => hook.attempt(refuse));
await note(() => hook.attempt(async () => {}));

let time = 1;
const Clock = () => String(useNow({ now: () => time }, 1));
await act(async () => (shown = TestRenderer.create(React.createElement(Clock))));
const clock = [shown.toJSON()];
time = 2;
while (shown.toJSON() === clock[0]) await act(() => new Promise(setImmediate));
clock.push(shown.toJSON());
await act(async () => shown.unmount());

writeFileSync("svelte.js", compile(readFileSync("Clicks.svelte", "utf8"), { generate: "server" }).js.code);
const { body } = render((await import("./svelte.js")).default);
process.stdout.write(JSON.stringify({ react, status, attempts, clock, svelte: /<button[^>]*>(.*?)<\/button>/.exec(body)[1] }), () => process.exit());
