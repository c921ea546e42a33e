/** Fails in every way that tsc does not see. */
import { anyone, document, float, int, list, record, refusal, str, table } from "moot-client/document";

const Hidden = refusal("Never exported.");
const Item = record("Item", { name: str, tags: list(str) });

export const wrong = document({
  gate: anyone,
  state: { count: int.default(0), best: Item, items: table(Item, "name"), last: str },
});

export const construct = wrong.construct({
  run(doc) {
    doc.best = { name: "a", tags: [] };
    doc.items.put({ name: "b", tags: [] });
    doc.last = "";
  },
});

export const half = wrong.message({
  run(doc) {
    doc.count = 5 / 2;
  },
});
export const inside = wrong.message({
  run(doc) {
    doc.items.get("b")!.tags.push(5 as never);
  },
});
export const unknown = wrong.message({
  run(doc) {
    doc.best = { ...doc.best, nam: "" } as never;
  },
});
export const outside = wrong.message({
  run() {
    (globalThis as any).fetch("/");
  },
});
export const hidden = wrong.message({
  run() {
    throw new Hidden();
  },
});
export const twice = wrong.message({
  run(doc) {
    doc.best = doc.items.get("b")!;
  },
});
export const shared = wrong.message({
  run(doc) {
    doc.best = { name: "c", tags: doc.items.get("b")!.tags };
  },
});
export const undeclared = wrong.message({
  run(doc) {
    (doc as any).clicks = 1;
  },
});
export const raised = wrong.message({
  run(doc) {
    (doc as any).clicks++;
  },
});
export const moved = wrong.message({
  returns: int,
  run(doc) {
    const item = doc.items.get("b")!;
    doc.best = item;
    doc.items.delete("b");
    item.tags.push("moved");
    doc.items.put({ name: "c", tags: item.tags });
    item.tags = [];
    doc.items.put(structuredClone(doc.items.get("c")!));
    return doc.items.size;
  },
});
export const renamed = wrong.message({
  run(doc) {
    doc.items.get("b")!.name = "c";
  },
});
export const take = wrong.message({ args: { count: int }, run() {} });
export const lacking = wrong.message({
  run(_doc, ctx) {
    ctx.send(take, "other", {} as never);
  },
});
export const alien = wrong.message({
  run(_doc, ctx) {
    ctx.send("take" as never, "other", { count: 1 });
  },
});
export const more = wrong.message({
  run(_doc, ctx) {
    ctx.send(take, "other", { count: 1, size: 2 } as never);
  },
});
export const unset = wrong.message({ returns: str, run: (doc) => doc.last });
export const late = wrong.message({ run: (async () => {}) as never });

export const chance = wrong.message({ returns: list(float), run: (_doc, ctx) => [Math.random(), ctx.random(6), Math.random()] });
export const dealt = wrong.message({ returns: list(int), run: (_doc, ctx) => ctx.shuffled(Array(20).keys()) });
export const sorted = wrong.message({
  returns: list(str),
  run: () => ["Zebra", "Äpfel", "b", "B", "apfel", "apple"].sort((one, other) => one.localeCompare(other)),
});
export const swedish = wrong.message({ returns: int, run: () => "ä".localeCompare("z", "sv") });
export const zoned = wrong.message({ returns: str, run: (_doc, ctx) => ctx.now.toLocaleTimeString(undefined, { timeZone: "CET" }) });
export const time = wrong.message({ returns: int, run: () => new Date().getTime() });
export const clock = wrong.view({ returns: int, run: () => Date.now() });
