// Computes the changed range of a long text, so that viewers receive only that range.

/** The longest length, up to a limit, for which something holds. It holds for all shorter ones. */
function longest(limit, holds) {
  let low = 0, high = limit;
  while (low < high) {
    const middle = (low + high + 1) >> 1;
    if (holds(middle)) low = middle;
    else high = middle - 1;
  }
  return low;
}

/** Nodes count characters that JavaScript counts as two as one. */
const characters = (text) => text.length - (text.match(/[\ud800-\udbff]/g)?.length ?? 0);
const isPair = (text, at) => text.codePointAt(at - 1) > 0xffff;

/** The splice that makes a text of another one. */
export function splice(before, now) {
  let start = longest(Math.min(before.length, now.length), (size) => before.startsWith(now.slice(0, size)));
  if (isPair(before, start) || isPair(now, start)) start--;
  const rest = Math.min(before.length, now.length) - start;
  let end = longest(rest, (size) => before.endsWith(now.slice(now.length - size)));
  if (isPair(before, before.length - end) || isPair(now, now.length - end)) end--;
  const removed = before.slice(start, before.length - end);
  return { at: characters(before.slice(0, start)), delete: characters(removed), insert: now.slice(start, now.length - end) };
}
