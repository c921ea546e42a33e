// The syntax tree of a built program (ESTree, from acorn), and the places in it where JavaScript tests a value's truth.

/** The methods of arrays and iterators that test the results of their callback. */
const TESTING_METHODS = ["every", "filter", "find", "findIndex", "findLast", "findLastIndex", "some"];

/** The expressions whose value is never a function or an object. */
const PRIMITIVE = ["BinaryExpression", "Literal", "TemplateLiteral", "UnaryExpression", "UpdateExpression"];

/** Yields a node and all nodes below it. */
export function* nodesOf(root) {
  const pending = [root];
  while (pending.length > 0) {
    const node = pending.pop();
    yield node;
    for (const child of Object.values(node).flat().reverse()) if (typeof child?.type === "string") pending.push(child);
  }
}

/** The name of the method that a node calls, if any. */
export function methodOf({ type, callee }) {
  return type === "CallExpression" && callee.type === "MemberExpression" && !callee.computed ? callee.property.name : undefined;
}

/** The names in an expression such as `policies.isOwner`, or undefined for any other kind. */
export function pathOf(node) {
  if (node.type === "Identifier") return [node.name];
  if (node.type === "ThisExpression") return ["this"];
  if (node.type === "ChainExpression") return pathOf(node.expression);
  if (node.type !== "MemberExpression" || node.computed || node.property.type !== "Identifier") return undefined;
  return pathOf(node.object)?.concat(node.property.name);
}

/** The callback whose results a node tests, if any. */
export function predicateOf(node) {
  const [callback] = TESTING_METHODS.includes(methodOf(node)) ? node.arguments : [];
  return callback?.type === "SpreadElement" ? undefined : callback;
}

/** Whether the result of a function is its body. */
export const isConcise = (node) => node.type === "ArrowFunctionExpression" && node.expression && !node.async;

/** Whether a node is `name || (name = {})`, as esbuild prints a namespace, which may extend a function or class. */
const opensNamespace = ({ left, right }) => left.type === "Identifier" && right.left?.name === left.name && right.right.properties?.length === 0;

/** The expression whose truth a node tests, if any. */
export function conditionOf(node) {
  if (node.type === "UnaryExpression") return node.operator === "!" ? node.argument : undefined;
  if (node.type === "LogicalExpression") return node.operator === "??" || opensNamespace(node) ? undefined : node.left;
  if (node.type === "SwitchCase") return undefined; // its `test` is compared
  if (node.type !== "CallExpression") return node.test ?? undefined;
  if (node.callee.name === "Boolean") return node.arguments.find((each) => each.type !== "SpreadElement");
  const callback = predicateOf(node);
  return callback !== undefined && isConcise(callback) ? callback.body : undefined;
}

/** The parts of an expression that may be its value and are not primitive. The left side of && and || is a condition of its own. */
export function outcomesOf(node) {
  if (node === undefined || PRIMITIVE.includes(node.type)) return [];
  if (node.type === "SequenceExpression") return outcomesOf(node.expressions.at(-1));
  if (node.type === "ConditionalExpression") return [node.consequent, node.alternate].flatMap(outcomesOf);
  if (node.type !== "LogicalExpression") return [node];
  return (node.operator === "??" ? [node.left, node.right] : [node.right]).flatMap(outcomesOf);
}
