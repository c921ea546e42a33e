// Follows watches as a page does. Argument: patch.js. Input: for each watch its steps, as [bodies of deltas, body of a fresh view].
// Writes for each step the patched view and the fresh one, as texts that show the order of all members.
import { readFileSync } from "node:fs";

const { applyPatch, inOrder } = await import(process.argv[2]);
const follow = (steps) => {
  let view;
  return steps.map(([bodies, fresh]) => {
    for (const body of bodies.map((text) => JSON.parse(text))) view = inOrder(Array.isArray(body) ? applyPatch(view, body) : body);
    for (const [name, value] of Object.entries(view)) if (name !== "queue") structuredClone(value); // only a window may refuse that
    return [JSON.stringify(view), JSON.stringify(inOrder(JSON.parse(fresh)))];
  });
};
console.log(JSON.stringify(JSON.parse(readFileSync(0, "utf8")).map(follow)));
