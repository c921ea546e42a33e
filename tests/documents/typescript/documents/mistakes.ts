/** What authors get wrong. Each mistake is an error of tsc: it also complains about a line here that has none. */
import {
  anyone, bool, dict, document, int, list, maybe, measure, minutes, principal, record, refusal, set, str, table, tally,
} from "moot-client/document";

const Bid = record("Bid", { bidder: principal, cents: int });
const Closed = refusal("Too late.", { at: int });

const auction = document({
  gate: anyone,
  state: { title: str, closed: bool.default(false), bids: table(Bid, "bidder"), likes: tally },
  visible: {
    title: anyone,
    // @ts-expect-error: there is no such column
    bids: (doc, who, bid) => doc.closed || bid.bidders === who,
  },
});
// @ts-expect-error: there is no such field
document({ gate: anyone, state: { title: str }, visible: { titel: anyone } });
// @ts-expect-error: there is no such key
table(Bid, "bider");
// @ts-expect-error: only tallies are added to
document({ gate: anyone, state: { title: str, likes: tally }, add: { title: anyone } });
// @ts-expect-error: a policy says yes or no
document({ gate: (doc) => doc.title, state: { title: str } });
const lists = { tags: list(str), seen: set(principal), roles: dict(principal, str), bids: table(Bid, "bidder") };
document({ gate: (doc, who) => doc.tags.includes(who) || doc.seen.has(who) || who in doc.roles || doc.bids.has(who), state: lists });
// @ts-expect-error: a list includes
document({ gate: (doc, who) => doc.tags.has(who), state: lists });
// @ts-expect-error: it holds principals
document({ gate: (doc) => doc.seen.has("ann"), state: lists });
document({ gate: (doc, who) => doc.tags.length > doc.seen.size || doc.bids.get(who)?.cents === 5 || doc.roles[who] === doc.tags[0], state: lists });
// @ts-expect-error: policies cannot iterate
document({ gate: (doc) => doc.tags.some(Boolean), state: lists });
// @ts-expect-error: a default has the type of its field
int.default("5");

export const tick = auction.alarm({
  args: { count: int },
  run(doc, ctx, { count }) {
    ctx.after(minutes(1), tick, { count: count + 1 });
    // @ts-expect-error: its argument is missing
    ctx.after(minutes(1), tick);
    // @ts-expect-error: this is no alarm
    ctx.after(minutes(1), bid, { cents: 5 });
  },
});

export const bid = auction.message({
  args: { cents: int },
  run(doc, ctx, { cents }) {
    // @ts-expect-error: there is no such field
    doc.titel = "x";
    // @ts-expect-error: it is a text
    doc.title = 5;
    // @ts-expect-error: a table is changed row by row
    doc.bids = [];
    // @ts-expect-error: a column is missing
    doc.bids.put({ bidder: ctx.sender });
    // @ts-expect-error: this is no principal
    doc.bids.put({ bidder: "ann", cents });
    // @ts-expect-error: there may be no such row
    doc.bids.get("ann@acme").cents = 3;
    // @ts-expect-error: there is no such argument
    cents.text;
    ctx.send(texts, "other", {}, { then: told });
    // @ts-expect-error: options come behind the arguments
    ctx.send(texts, "other", { then: told });
    // @ts-expect-error: its argument is missing
    ctx.send(bid, "other");
    // @ts-expect-error: it takes another result
    ctx.send(texts, "other", {}, { then: heard });
    // @ts-expect-error: an alarm is no message
    ctx.send(tick, "other", { count: 1 });
    // @ts-expect-error: its field is missing
    new Closed();
    // @ts-expect-error: it is a number
    new Closed({ at: "noon" });
    throw new Closed({ at: 5 });
  },
});

export const told = auction.answer({ value: int, run() {} });
export const heard = auction.answer({ value: str, run() {} });
export const charged = auction.answer({
  request: Bid,
  value: bool,
  run(_doc, ctx) {
    ctx.ask("payments@acme", { bidder: ctx.sender, cents: 5 }, charged, minutes(1));
    ctx.ask("payments@acme", "anything", heard, minutes(1));
    // @ts-expect-error: the request lacks a field of the declared record
    ctx.ask("payments@acme", { cents: 5 }, charged, minutes(1));
    ctx.cancel(charged);
  },
});
// @ts-expect-error: it answers something, and does not say so
export const answers = auction.message({ run: () => 5 });
// @ts-expect-error: it answers something else than it says
export const texts = auction.message({ returns: int, run: () => "5" });
// @ts-expect-error: it answers nothing
export const silent = auction.message({ returns: int, run() {} });
// @ts-expect-error: handlers are not async
export const later = auction.message({ async run() {} });
// @ts-expect-error: nor are those that answer
export const waiting = auction.message({ returns: int, run: async () => 5 });
export const outside = auction.message({
  run() {
    // @ts-expect-error: there is no network
    fetch("/");
    // @ts-expect-error: there are no timers
    setTimeout(() => {}, 5);
  },
});
export const writing = auction.view({
  returns: int,
  run(doc) {
    // @ts-expect-error: views only read
    doc.title = "x";
    // @ts-expect-error: also rows
    doc.bids.put({ bidder: "ann@acme", cents: 5 });
    for (const each of doc.bids) {
      // @ts-expect-error: and what is in them
      each.cents = 5;
    }
    return 1;
  },
});
export const row = auction.get("/bids/{bidder}", {
  args: { from: int.default(0) },
  returns: int,
  run(doc, _who, { bidder, from }) {
    // @ts-expect-error: a name of the path is a text
    bidder.toFixed();
    // @ts-expect-error: the path has no such name
    return (({ bid }) => from)({ bidder });
  },
});
export const posted = auction.post("/bids", {
  body: Bid,
  run(doc, _ctx, _args, { body }) {
    doc.bids.put(body);
    // @ts-expect-error: its body is a bid
    body.trim();
    return { status: 201 };
  },
});
// @ts-expect-error: a status is a number
export const created = auction.post("/", { run: () => ({ status: "201" }) });
// @ts-expect-error: it answers something else than it says
export const counted = auction.get("/", { returns: int, run: () => "5" });

const title = auction.export({ returns: str, run: (doc) => doc.title });
const same = auction.link(title, { key: (doc) => doc.title });
// @ts-expect-error: a link may have nothing
auction.view({ returns: str, run: (doc) => same.of(doc) });
// @ts-expect-error: a key is a text
auction.link(title, { key: (doc) => doc.likes });
// @ts-expect-error: only exports are linked to
auction.link(writing, { key: () => null });

auction.upgrade(1, { record: Bid, before: { bidder: principal, euros: int }, run: (_doc, _ctx, { bidder, euros }) => ({ bidder, cents: euros }) });
// @ts-expect-error: it returns a whole record
auction.upgrade(1, { record: Bid, before: { bidder: principal }, run: (_doc, _ctx, { bidder }) => ({ bidder }) });

const won = auction.export({ returns: maybe(Bid), run: () => null });
auction.aggregate(won, { gate: anyone, measures: { mine: measure.index(["cents"], { of: "bidder" }), all: measure.count() } });
auction.aggregate(title, { gate: anyone, measures: { first: measure.min() } });
const allow = auction.policy(anyone);
auction.aggregate(won, { gate: anyone, measures: { best: measure.top(3, { by: "cents", scope: "bidder", allow }) } });
// @ts-expect-error: the export has no such field
auction.aggregate(won, { gate: anyone, measures: { all: measure.count({ scope: "club", allow }) } });
// @ts-expect-error: a bid has no such field
auction.aggregate(won, { gate: anyone, measures: { sum: measure.sum("euros") } });
// @ts-expect-error: nor this one
auction.aggregate(won, { gate: anyone, measures: { sums: measure.group("bidder", measure.sum("euros")) } });

// @ts-expect-error: what is missing is not called
record("Card", { face: str.private() });
// @ts-expect-error: nor is this
auction.message({ run: (doc, ctx) => ctx.start(doc.bids) });
