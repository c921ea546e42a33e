/** Sends coins to purses, whose file it imports. */
import { anyone, document, int, list, minutes, str } from "moot-client/document";
import { receive } from "./purse";

export const shop = document({ gate: anyone, state: { heard: list(str) }, visible: { heard: anyone } });

export const refund = shop.message({
  args: { to: str, count: int },
  run(_doc, ctx, { to, count }) {
    ctx.send(receive, to, { coins: { count, giver: "shop" } }, { then: refunded, within: minutes(1) });
  },
});

export const refunded = shop.answer({
  value: int,
  run(doc, ctx, there) {
    doc.heard.push(`${ctx.sender}: ${there ?? ctx.refused}`);
  },
});
