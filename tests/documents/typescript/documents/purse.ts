/** Takes coins, and sends some to others. */
import { anyone, document, int, list, measure, record, refusal, str } from "moot-client/document";

export const Full = refusal("A purse holds at most 150 coins.");
const Coins = record("Coins", { count: int, giver: str.default("nobody") });

export const purse = document({
  gate: anyone,
  state: { coins: int.default(100), heard: list(str) },
  visible: { coins: anyone, heard: anyone },
});

export const receive = purse.message({
  args: { coins: Coins, thanks: str.default("") },
  returns: int,
  run(doc, _ctx, { coins }) {
    doc.coins += coins.count;
    if (doc.coins > 150) throw new Full();
    return doc.coins;
  },
});

export const pay = purse.message({
  args: { to: str, count: int },
  run(doc, ctx, { to, count }) {
    doc.coins -= count;
    ctx.send(receive, to, { coins: { count, giver: "purse" } }, { then: paid });
  },
});

export const paid = purse.answer({
  value: int,
  run(doc, ctx, there) {
    doc.heard.push(`${ctx.sender}: ${there ?? ctx.refused}`);
  },
});

export const worth = purse.export({ returns: Coins, run: (doc) => ({ count: doc.coins, giver: "purse" }) });
export const Wealth = purse.aggregate(worth, {
  gate: (who) => who !== "eve@acme",
  measures: {
    purses: measure.count(),
    coins: measure.sum("count"),
    least: measure.min("count"),
    most: measure.max("giver"),
    poorest: measure.top(1, { by: "count", lowest: true }),
    given: measure.group("giver", measure.sum("count")),
    givers: measure.group("giver"),
    listed: measure.index(["count"]),
  },
});
