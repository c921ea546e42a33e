// Rewrites the conditions of the author's code, so that they pass through truth.js. It only inserts text within lines, so line
// numbers stay as they are.

import { shifted } from "./mappings.js";
import { conditionOf, isConcise, outcomesOf, pathOf, predicateOf } from "./syntax.js";

/** Yields each expression of a node that needs a guard, with the text that opens the guard. */
function* guardsOf(node) {
  for (const outcome of outcomesOf(conditionOf(node))) yield [outcome, "mootTruth("];
  const callback = predicateOf(node);
  if (callback !== undefined && !isConcise(callback)) yield [callback, "mootPredicate("];
  const target = ["&&=", "||="].includes(node.operator) && pathOf(node.left);
  if (target) yield [node, `(mootTruth(${target.join(".")}), `];
}

/** Returns a program and its source map with guards. nodes: those of the author's code, each before the nodes below it. */
export function guarded(text, map, nodes) {
  const guards = nodes.flatMap((node) => [...guardsOf(node)]);
  const outerFirst = guards.toSorted(([one], [other]) => other.end - one.end);
  const insertions = [
    ...guards.map(([{ end, loc }]) => ({ at: end, ...loc.end, text: ")" })),
    ...outerFirst.map(([{ start, loc }, opening]) => ({ at: start, ...loc.start, text: opening })),
  ].sort((one, other) => one.at - other.at);

  const pieces = insertions.map(({ at, text: inserted }, index) => text.slice(insertions[index - 1]?.at ?? 0, at) + inserted);
  const rest = text.slice(insertions.at(-1)?.at ?? 0);
  return { text: pieces.join("") + rest, map: { ...map, mappings: shifted(map.mappings, insertions) } };
}
