// The document type of the workloads `ts-search` and `ts-report`.

import { anyone, document, int, record, str, table } from "moot-client/document";

const Order = record("Order", { name: str, cents: int });

export const shop = document({
  gate: anyone,
  state: { runs: int.default(0), orders: table(Order, "name") },
  visible: { runs: anyone },
});

export const fill = shop.message({
  args: { first: int, count: int },
  run(doc, ctx, { first, count }) {
    for (let n = first; n < first + count; n++) doc.orders.put({ name: `order-${n}`, cents: n });
  },
});

export const report = shop.message({
  returns: int,
  run(doc) {
    doc.runs += 1;
    return doc.orders.values().reduce((sum, order) => sum + order.cents, 0);
  },
});

/** Counts the ways to place the remaining queens. */
function queens(size: number, placed: number[]): number {
  if (placed.length === size) return 1;
  let found = 0;
  for (let at = 0; at < size; at++) {
    if (placed.every((other, row) => other !== at && Math.abs(other - at) !== placed.length - row)) {
      found += queens(size, [...placed, at]);
    }
  }
  return found;
}

export const think = shop.message({
  returns: int,
  run(doc) {
    doc.runs += 1;
    return queens(8, []);
  },
});
