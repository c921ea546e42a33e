// The `mappings` of a source map (ECMA-426). Each segment begins with its column, relative to the segment before it in its line.

const DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const FIRST_NUMBER = /^[g-z\d+/]*[A-Za-f]/;

/** A number as source maps have it: the sign in the lowest bit, and six bits in each character, of which one says that more follow. */
export function encoded(value) {
  let rest = value < 0 ? (-value << 1) | 1 : value << 1, text = "";
  do {
    text += DIGITS[(rest & 31) | (rest > 31 ? 32 : 0)];
    rest >>>= 5;
  } while (rest > 0);
  return text;
}

/** The inverse of `encoded`, for a number that is not negative. */
const decoded = (text) => [...text].reduceRight((value, digit) => (value << 5) | (DIGITS.indexOf(digit) & 31), 0) >> 1;

/** The mappings after insertions of `text` at `line` (from 1) and `column`. Inserted text belongs to the segment that begins there. */
export function shifted(mappings, insertions) {
  const lines = mappings.split(";").map((line) => line.split(","));
  for (const { line, column, text } of insertions.toReversed()) { // from the right, so that the columns of the others stay valid
    const segments = lines[line - 1] ?? [];
    let reached = 0;
    for (const [at, segment] of segments.entries()) {
      const distance = decoded(FIRST_NUMBER.exec(segment)?.[0] ?? "");
      reached += distance;
      if (reached <= column) continue;
      segments[at] = segment.replace(FIRST_NUMBER, encoded(distance + text.length));
      break;
    }
  }
  return lines.map((segments) => segments.join(",")).join(";");
}
