import { anyone, bool, document, int, minutes, principal, record, refusal, str, table } from "moot-client/document";

export const Closed = refusal("Too late.");
const Bid = record("Bid", { bidder: principal, cents: int });

export const auction = document({
  gate: anyone,
  state: { title: str, closed: bool.default(false), bids: table(Bid, "bidder") },
  visible: {
    title: anyone,
    closed: anyone,
    bids: (doc, who, bid) => doc.closed || bid.bidder === who,
  },
});

export const construct = auction.construct({
  args: { title: str },
  run(doc, ctx, { title }) {
    doc.title = title;
    ctx.after(minutes(1), close);
  },
});

export const bid = auction.message({
  args: { cents: int },
  run(doc, ctx, { cents }) {
    if (doc.closed) throw new Closed();
    doc.bids.put({ bidder: ctx.sender, cents });
  },
});

export const close = auction.alarm({
  run(doc) {
    doc.closed = true;
  },
});

export const highest = auction.view({ returns: int, run: (doc) => Math.max(0, ...[...doc.bids].map((bid) => bid.cents)) });
