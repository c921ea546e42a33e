/** A counter that anyone can increment. */
import { anyone, document, int, refusal } from "moot-client/document";

export const TooMuch = refusal("At most 100 at a time.");

export const template = document({
  gate: anyone, // any principal can connect
  state: { total: int.default(0) },
  visible: { total: anyone }, // fields not listed here are private
  onMissing: "create", // the first visitor creates it
});

export const add = template.message({
  args: { amount: int.default(1) },
  returns: int,
  run(doc, ctx, { amount }) {
    if (amount < 1 || amount > 100) throw new TooMuch(); // the command is rolled back
    doc.total += amount;
    return doc.total;
  },
});
