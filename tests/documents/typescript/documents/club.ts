/** Uses every kind of part and of value once. */
import {
  anyone, bigint, blob, bool, type Ctx, date, datetime, decimal, dict, document, duration, float, hours, int, list, literal, maybe,
  principal, type Reading, record, refusal, seconds, set, str, table, tally, text, uuid, type Values,
} from "moot-client/document";

export const NoMember = refusal("Only members do this.", { who: principal, since: datetime });

const Talk = record("Talk", { title: str, tags: list(str), at: maybe(datetime), votes: dict(principal, int) });
const Member = record("Member", { who: principal, name: str, rank: literal("new", "old"), talk: maybe(Talk) });
const Line = record("Line", { by: principal, text: str });

export const club = document({
  gate: (doc, who) => !doc.closed || doc.owner === who,
  listing: (who) => who !== "eve@acme",
  version: 2,
  state: {
    owner: principal,
    closed: bool.default(false),
    members: table(Member, "who"),
    lines: table(Line),
    counted: table(record("Count", { number: int, times: int }), "number", { latest: 5 }),
    newest: table(Line, { latest: 20 }),
    balance: bigint.default(0n),
    price: decimal.default("0"),
    share: float.default(0.5),
    opens: maybe(datetime),
    lasts: duration.default(hours(2)),
    founded: date.default("2030-01-31"),
    id: maybe(uuid),
    seen: set(principal),
    cover: maybe(blob),
    likes: tally,
    rules: text,
    plan: list(Talk),
    best: maybe(Member).was("favourite"),
  },
  visible: {
    owner: anyone,
    members: (doc, who, member) => member.who === who || (member.rank === "old" && !doc.closed),
    lines: anyone,
    rules: anyone,
    counted: anyone,
    newest: anyone,
    seen: anyone,
    lasts: anyone,
    balance: (doc, who) => who === doc.owner,
    price: (doc, who) => doc.members.has(who),
  },
  add: { likes: anyone },
});
type Club = Values<typeof club.state>;

export const construct = club.construct({
  run(doc, ctx) {
    doc.owner = ctx.sender;
  },
});

export const join = club.message({
  args: { name: str, rank: literal("new", "old").default("new") },
  returns: int,
  run(doc, ctx, { name, rank }) {
    doc.members.put({ who: ctx.sender, name, rank }); // without a talk
    doc.seen.add(ctx.sender);
    ctx.emit(Joined, { who: ctx.sender, at: ctx.now });
    return doc.members.size;
  },
});

const named = (doc: Reading<typeof club.state>, rank: string) => [...doc.members].filter((each) => each.rank === rank);

function member(doc: Club, ctx: Ctx) {
  const found = doc.members.get(ctx.sender);
  if (!found) throw new NoMember({ who: ctx.sender, since: ctx.now });
  return found;
}

export const propose = club.message({
  args: { title: str, tags: list(str) },
  run(doc, ctx, { title, tags }) {
    member(doc, ctx).talk = { title, tags, at: null, votes: {} };
  },
});

export const vote = club.message({
  args: { speaker: principal, count: int.default(1) },
  allow: (doc, who) => who !== doc.owner,
  run(doc, ctx, { speaker, count }) {
    const { talk } = doc.members.get(speaker) ?? {};
    if (talk) talk.votes[ctx.sender] = (talk.votes[ctx.sender] ?? 0) + count;
  },
});

export const leave = club.message({
  returns: bool,
  run: (doc, ctx) => doc.members.delete(ctx.sender),
});

export const rejoin = club.message({
  run(doc, ctx) {
    const { ...again } = member(doc, ctx);
    doc.members.delete(ctx.sender);
    doc.members.put(again);
  },
});

export const takeOver = club.message({
  run(doc, ctx) {
    doc.members.put({ who: "bob@acme", name: "Robert", rank: "old" });
    doc.members.put({ who: "eve@acme", name: "Eve", rank: "old" });
    doc.members.clear();
    doc.lines.clear();
    doc.members.put({ who: ctx.sender, name: "Chair", rank: "old" });
  },
});

export const say = club.message({ args: { text: str }, returns: str, run: (doc, ctx, { text }) => doc.lines.put({ by: ctx.sender, text }) });

export const correct = club.message({
  args: { line: str, text: str },
  run(doc, _ctx, { line, text }) {
    const found = doc.lines.get(line);
    if (found) found.text = text;
  },
});

export const rule = club.message({
  args: { text: str },
  run(doc, _ctx, { text }) {
    doc.rules += text;
  },
});

export const pay = club.message({
  args: { amount: bigint, wait: duration.default(seconds(1.5)) },
  returns: bigint,
  run(doc, ctx, { amount, wait }) {
    doc.balance += amount;
    doc.opens = new Date(ctx.now.getTime() + wait);
    doc.lasts += wait;
    doc.likes += 1;
    return doc.balance;
  },
});

export const ask = club.message({
  args: { of: principal },
  run(doc, ctx, { of }) {
    ctx.ask(of, { founded: doc.founded }, agreed, hours(1));
    ctx.every(hours(24), remind, { name: "all" }, { id: "daily" });
    ctx.at(new Date("2031-01-01T00:00:00Z"), remind);
    ctx.cancel("daily");
    ctx.cancel(remind);
  },
});

export const agreed = club.answer({
  value: bool,
  run(doc, _ctx, yes) {
    doc.closed = !yes;
  },
});

export const remind = club.alarm({
  args: { name: str.default("you") },
  run(doc, _ctx, { name }) {
    doc.rules += name;
  },
});

export const Joined = club.event({ fields: { who: principal, at: datetime }, to: (doc, who) => doc.owner === who });
export const cursors = club.presence({ value: record("Cursor", { at: int }), to: (doc, who) => doc.members.has(who) });
export const size = club.export({ returns: int, run: (doc) => doc.members.size });
export const arrived = club.connect({ run(doc, ctx) { doc.seen.add(ctx.sender); } });
export const left = club.disconnect({ run(doc, ctx) { doc.seen.delete(ctx.sender); } });
export const end = club.delete({ run: (doc, ctx) => doc.owner === ctx.sender });
export const from1 = club.upgrade(1, {
  before: { boss: principal },
  run(doc, _ctx, { boss }) {
    doc.owner = boss;
  },
});

export const names = club.view({
  args: { rank: literal("new", "old").default("new") },
  returns: list(str),
  run: (doc, { rank }) => named(doc, rank).map((each) => each.name),
});
export const mine = club.personal({ returns: maybe(Talk), disclose: true, run: (doc, who) => doc.members.get(who)?.talk ?? null });
