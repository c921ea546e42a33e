/** Tells the document of its key in the space `west` what is added, and follows that one. west.py does the same in Python. */
import { anyone, document, int, record, space, str } from "moot-client/document";

const Known = record("Known", { total: int, seen: int });
const west = { known: space("west").export("known", Known), hear: space("west").message("hear", { args: { amount: int } }) };

export const east = document({ gate: anyone, state: { key: str, total: int.default(0), seen: int.default(0) }, onMissing: "create" });

export const construct = east.construct({ run(doc, ctx) { doc.key = ctx.key; } });
export const hear = east.message({ args: { amount: int }, run(doc, _ctx, { amount }) { doc.total += amount; } });
export const add = east.message({
  args: { amount: int },
  run(doc, ctx, { amount }) {
    doc.total += amount;
    ctx.send(west.hear, doc.key, { amount }, { onMissing: "create" });
  },
});

export const known = east.export({ returns: Known, run: ({ total, seen }) => ({ total, seen }) });
export const other = east.link(west.known, {
  key: (doc) => doc.key,
  run(doc) {
    doc.seen = other.of(doc)?.total ?? doc.seen;
  },
});
