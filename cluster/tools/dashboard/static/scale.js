// Round numbers for the scales of charts: those of the dashboard, and of the report of `moot chaos live`.

// The next round number: 1, 2 or 5 times a power of ten.
export function rounded(value) {
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].map((each) => each * power).find((each) => each >= value);
}
