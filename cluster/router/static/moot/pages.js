// Pagination for table windows: computes the arguments for `show` from the rows that a window currently contains.

const NAMED = 8; // so many rows beside a page may go before it loses its place

/** Returns the window arguments for the previous page, or undefined if there are no older rows. */
export function pageBefore(window, count) {
  const { names, older } = placed(window);
  return older > 0 ? { latest: count, before: names.slice(0, NAMED) } : undefined;
}

/** Returns the window arguments for the next page, or undefined if there are no newer rows. */
export function pageAfter(window, count) {
  const { names, newer } = placed(window);
  return newer > 0 ? { first: count, after: names.slice(-NAMED).reverse() } : undefined;
}

function placed({ rows, total, older }) {
  const names = Reflect.ownKeys(rows);
  older ??= total - names.length; // it shows the newest rows
  return { names, older, newer: total - older - names.length };
}
