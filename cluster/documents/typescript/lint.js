// Finds the checks in the author's code that have no effect. It knows the values of top-level names, because the build has run the
// program. truth.js rejects the tests of other values when they run.

import { conditionOf, methodOf, outcomesOf, pathOf } from "./syntax.js";
import { whyAlwaysTrue } from "./truth.js";

const COMPARISONS = ["===", "!==", "==", "!=", "<", "<=", ">", ">=", "in"];
const DEFERRED = ["AsyncFunction", "GeneratorFunction", "AsyncGeneratorFunction"];

const isDeferred = (value) => DEFERRED.includes(value?.[Symbol.toStringTag]);
const keyOf = ({ computed, key }) => (computed ? undefined : (key?.name ?? key?.value));

/** The names that the program's files declare. esbuild puts all files into one function, and lets no inner name hide one of these. */
function topLevelNames(tree) {
  const { body } = tree.body.find(({ type }) => type === "VariableDeclaration").declarations[0].init.callee.body;
  const namesIn = (pattern) => {
    if (pattern?.type === "Identifier") return [pattern.name];
    const parts = pattern && (pattern.declarations ?? pattern.properties ?? pattern.elements);
    return parts ? parts.flatMap((part) => namesIn(part?.id ?? part?.value?.left ?? part?.value ?? part)) : [];
  };
  return new Set(body.flatMap((statement) => namesIn(statement.id ?? statement)));
}

export class Lint {
  #names;
  #outer;
  #isPolicy;

  /** outer: gives the value of a top-level name. isPolicy: whether a value is a function that only decides on access. */
  constructor(tree, outer, isPolicy) {
    this.#names = topLevelNames(tree);
    this.#outer = outer;
    this.#isPolicy = isPolicy;
  }

  /** Yields each mistake in a node itself, as the node to show and the reason. */
  *mistakes(node) {
    for (const outcome of outcomesOf(conditionOf(node))) yield* this.#constantTest(outcome, node.type !== "LogicalExpression");
    if (node.type === "BinaryExpression") yield* this.#comparedPolicy(node);
    if (node.type === "ExpressionStatement") yield* this.#discarded(node.expression);
    if (node.type === "CallExpression") yield* this.#incompleteCall(node);
    if (node.type === "ObjectExpression") yield* this.#repeatedKeys(node);
    if (node.type === "ThrowStatement" && this.#isRefusal(node.argument)) yield this.#notThrown(node.argument, node.argument);
  }

  /** The value of a top-level name, or of a member of it. */
  #valueOf(node) {
    const [name, ...members] = pathOf(node) ?? [];
    if (!this.#names.has(name)) return undefined;
    try {
      return members.reduce((value, member) => value?.[member], this.#outer(name));
    } catch {
      return undefined; // a getter that works only in a handler
    }
  }

  #isRefusal(node) {
    const value = this.#valueOf(node);
    return node.name === "Error" || (typeof value === "function" && value.prototype instanceof this.#outer("Error"));
  }

  #notThrown(node, refusal) {
    const name = pathOf(refusal).join(".");
    return [node, `this does not refuse the command: write throw new ${name}(...)`];
  }

  /** isOnlyTested: whether the value is used for nothing else. */
  *#constantTest(node, isOnlyTested) {
    const why = whyAlwaysTrue(this.#valueOf(node));
    if (why !== undefined) yield [node, why];
    if (node.type === "CallExpression" && isDeferred(this.#valueOf(node.callee))) {
      yield [node, "the result of an async function or a generator is always true: call an ordinary function"];
    }
    if (isOnlyTested && methodOf(node) === "filter") yield [node, "an array is always true, even if it is empty: write some() instead of filter()"];
  }

  *#comparedPolicy({ left, right }) {
    for (const [one, other] of [[left, right], [right, left]]) {
      if (typeof other.value === "boolean" && this.#isPolicy(this.#valueOf(one))) yield [one, whyAlwaysTrue(this.#valueOf(one))];
    }
  }

  *#discarded(node) {
    if (node.type === "UnaryExpression" && node.operator === "!") return yield* this.#discarded(node.argument);
    const named = node.callee ?? node, value = this.#valueOf(named);
    const isCheck = node.type === "BinaryExpression" ? COMPARISONS.includes(node.operator) : ["has", "includes"].includes(methodOf(node));
    if (isCheck || this.#isPolicy(value)) yield [node, "the result of this check is discarded: write if (!CHECK) throw new REFUSAL()"];
    else if (this.#isRefusal(named)) yield this.#notThrown(node, named);
    else if (isDeferred(value)) yield [node, "an async function or a generator cannot refuse the command: call an ordinary function"];
    else if (typeof value === "function" && named === node) yield [node, `this has no effect: call it, as in ${value.name}(...)`];
  }

  *#incompleteCall(node) {
    const value = this.#valueOf(node.callee), given = node.arguments;
    if (given.length < value?.length && given.every(({ type }) => type !== "SpreadElement") && this.#isPolicy(value)) {
      yield [node, `this policy takes ${value.length} arguments: pass the document and the principal, such as (doc, ctx.sender)`];
    }
    const then = methodOf(node) === "send" && given[3]?.properties?.find((each) => keyOf(each) === "then");
    const message = then && this.#valueOf(given[0]);
    if (message?.kind === "message" && message.returns === undefined) {
      yield [then, "`then` would receive null even after a success: give the message `returns: bool`, and return true"];
    }
  }

  *#repeatedKeys({ properties }) {
    const seen = new Set();
    for (const property of properties.filter((each) => each.kind === "init" && keyOf(each) !== undefined)) {
      if (seen.has(keyOf(property))) yield [property, `this \`${keyOf(property)}\` replaces the one before it: remove one of them`];
      seen.add(keyOf(property));
    }
  }
}
