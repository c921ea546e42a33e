/** A page has its types from the files of the documents. */
import { connect, type Listed, type Live, type Measured, type MeasuredInScope } from "moot-client";
import { anyone, measure } from "moot-client/document";
import type * as auctions from "./auction";
import type * as clubs from "./club";
import { purse, type Wealth, worth } from "./purse";

const auction: Live<typeof auctions> = connect().document("auction/vase");
auction.subscribe((view) => {
  const cents: number | undefined = view?.highest, title: string | undefined = view?.title;
  console.log(title, cents, view?.bids["ann@acme"]?.cents);
  // @ts-expect-error: there is no such field
  view?.reserve;
});
auction.send("bid", { cents: 500 }).then((answer: null) => answer);
// @ts-expect-error: it is a number
auction.send("bid", { cents: "500" });
// @ts-expect-error: it has an argument
auction.send("bid");
auction.create({ title: auction.key });
// @ts-expect-error: it is created with a title
auction.create({ titel: "A vase" });
// @ts-expect-error: alarms are no messages
auction.send("close", {});
auction.create({ title: "vase" });
// @ts-expect-error: it needs a title
auction.create();

const club: Live<typeof clubs> = connect().document("club/chess");
club.subscribe((view) => {
  const lasts: string | undefined = view?.lasts; // a duration is a text in JSON
  const balance: number | string | undefined = view?.balance;
  const seen: string[] | undefined = view?.seen;
  const at: string | null | undefined = view?.mine?.at;
  const total: number | string | undefined = view?.counted.total;
  const lines: string[] = Object.values(view?.newest.rows ?? {}).map((line) => line.text);
  console.log(lasts, balance, seen, at, total, lines);
  // @ts-expect-error: it is private
  view?.plan;
});
club.send("join", { name: "Ann" }).then((members: number) => members);
club.on("Joined", ({ who, at }) => console.log(who.toUpperCase(), Date.parse(at)));
// @ts-expect-error: there is no such event
club.on("Left", () => {});
if (club.error) club.show();
club.present({ at: 3 });
club.subscribe((view) => Object.values(view?.cursors ?? {}).map(({ at }) => at.toFixed()));
// @ts-expect-error: a cursor is at a number
club.present({ at: "3" });
// @ts-expect-error: an auction has no presence
auction.present({ at: 3 });

connect().query<Measured<typeof Wealth>>("purse", "Wealth").watch((all) => {
  const numbers: (number | null | undefined)[] = [all.purses, all.coins, all.least, all.poorest[0]?.value.count, all.given?.a, all.givers?.a];
  const giver: string | null = all.most;
  console.log(numbers, giver);
  // @ts-expect-error: an index is asked for by pages
  all.listed;
  // @ts-expect-error: it is a number
  all.coins.trim();
});
connect().query<Listed<typeof Wealth>>("purse", "Wealth/listed").watch((rows) => rows.map(({ value }) => value.count.toFixed()));
const Searched = purse.aggregate(worth, { gate: anyone, measures: { all: measure.index(["count"], { words: "giver", ranked: true }) } });
const Sorted = purse.aggregate(worth, { gate: anyone, measures: { all: measure.index(["giver"], { words: "giver" }) } });
declare const searched: Listed<typeof Searched>[number], sorted: Listed<typeof Sorted>[number];
searched.value.count.toFixed();
sorted.value.giver.trim();
// @ts-expect-error: rows omit the searched text, unless it is a sort field
searched.value.giver.trim();
const Weighed = purse.aggregate(worth, { gate: anyone, measures: { all: measure.index([], { words: { giver: 5 }, ranked: true }) } });
declare const weighed: Listed<typeof Weighed>[number];
weighed.value.giver.trim();
// @ts-expect-error: the export has no such field
purse.aggregate(worth, { gate: anyone, measures: { all: measure.index([], { words: ["giver", "taker"] }) } });

const { principal } = connect();
club.subscribe((view) => view?.members[principal]?.talk?.votes[principal]);
club.view?.seen.includes(principal);
club.send("vote", { speaker: principal });
const Scoped = purse.aggregate(worth, {
  gate: anyone,
  measures: { all: measure.count(), given: measure.sum("count", { scope: "giver", allow: purse.policy(anyone) }) },
});
connect().query<Measured<typeof Scoped>>("purse", "Scoped").watch((measures) => {
  measures.all satisfies number;
  // @ts-expect-error: a scoped measure needs its own query
  measures.given;
});
connect().query<MeasuredInScope<typeof Scoped, "given">>("purse", "Scoped/given", { where: { giver: "ann" } }).watch((measures) => {
  measures.given satisfies number;
});
