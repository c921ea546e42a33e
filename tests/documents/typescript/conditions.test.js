// Policies mean the same to nodes as they do in TypeScript: `node --test conditions.test.js`, in a folder of test_library.py.

import assert from "node:assert/strict";
import { test } from "node:test";

import { condition } from "./node_modules/moot-client/document/conditions.js";
import { bool, dict, duration, int, list, maybe, principal, record, set, str, table } from "./node_modules/moot-client/document/values.js";

const Member = record("Member", { who: principal, role: str });
const state = {
  title: str, count: int, open: bool, wait: duration, tags: list(str), note: maybe(str), later: maybe(list(str)),
  seen: set(principal), roles: dict(principal, maybe(str)), members: table(Member, "who"), lines: table(Member), all: list(Member),
};
const SEATS = 4, LIMITS = { low: -1 }, ADMINS = ["ann@acme"], isMember = (it, one) => it.members.has(one) || it.open;
const outer = (name) => ({ SEATS, LIMITS, ADMINS, isMember, Math })[name] ?? assert.fail(name);
const spelt = (policy) => condition(policy, [["self", state], ["who"]], outer);

for (const [policy, expected] of [
  [(doc) => doc.open, "self.open"],
  [(doc, who) => !doc.open && who !== "ann@acme", '(not self.open) and who != "ann@acme"'],
  [(doc) => doc.open || doc.count > 5 && doc.count <= 1e3, "self.open or self.count > 5 and self.count <= 1000"],
  [(doc) => (doc.open || doc.count === -5) && true, "(self.open or self.count == -5) and True"],
  [(doc) => !(doc.note === null), "(not (self.note == None))"],
  [(doc) => doc.title === 'it\'s "é"' || doc.title === `\u{1f600}`, 'self.title == "it\'s \\"é\\"" or self.title == "\u{1f600}"'],
  [(anything) => anything.count < 0.5, "self.count < 0.5"],
  [() => false, "False"],
  [(doc, who) => doc.members.has(who) || !doc.seen.has(who), "(who in self.members) or (not (who in self.seen))"],
  [(doc) => doc.tags.includes(doc.title) === doc.open, "(self.title in self.tags) == self.open"],
  [(doc, who) => who in doc.roles && doc.lines.has("5"), '(who in self.roles) and ("5" in self.lines)'],
  [(doc) => doc.tags.length < SEATS && doc.seen.size > LIMITS.low, "len(self.tags) < 4 and len(self.seen) > -1"],
  [(doc, who) => ADMINS.includes(who) || ["a", "b"].includes(doc.title), '(who in ["ann@acme"]) or (self.title in ["a", "b"])'],
  [(doc, who) => isMember(doc, who) && doc.members.size > 1, "((who in self.members) or self.open) and len(self.members) > 1"],
  [(doc, who) => doc.members.get(who)?.role !== "guest", '(self.members[who].role if who in self.members else ()) != "guest"'],
  [(doc, who) => doc.members.get(who).role !== "guest", 'self.members[who].role != "guest"'],
  [(doc, who) => doc.roles[who] === undefined, "(self.roles[who] if who in self.roles else ()) == ()"],
  [(doc, who) => doc.tags[doc.count] === who, "(self.tags[self.count] if 0 <= self.count < len(self.tags) else ()) == who"],
  [(doc) => doc.open && doc.count === /* before */ 3 /* after */, "self.open and self.count == 3"],
]) {
  test(`${policy}`, () => assert.equal(spelt(policy), expected));
}

for (const [policy, wrong] of [
  [(doc) => doc.title.length > 5, "have doc.title.length:"],
  [(doc) => doc.wait > 5, "have doc.wait:"],
  [(doc) => doc.tags === doc.tags, "have doc.tags:"],
  [(doc) => doc.other, "have doc.other:"],
  [(doc, who) => doc.tags.has(who), "have doc.tags.has(who):"],
  [(doc, who) => doc.members.includes(who), "have doc.members.includes(who):"],
  [(doc, who) => doc.all.includes(who), "have doc.all.includes(who):"],
  [(doc, who) => doc.later.includes(who), "have doc.later.includes(who):"],
  [(doc, who) => who.includes("@acme"), "have who.includes("],
  [(doc, who) => doc.tags.includes(who, 1), "have ,:"],
  [(doc) => doc, "have doc:"],
  [(doc) => doc.count + 1 > 5, "have +:"],
  [(doc) => (doc.count > 1) === doc.open === true, "have ===:"],
  [(doc) => doc.title === `${doc.note}`, "have `"],
  [() => globalThis.x, "have globalThis:"],
  [(doc) => doc.tags.size > 1, "have doc.tags.size:"],
  [(doc) => doc.tags.some((tag) => tag), "have doc.tags.some:"],
  [(doc, who) => doc.members.get(who), "have doc.members.get(who):"],
  [(doc) => Math.abs(doc.count) > 1, "have Math.abs(), which is not a policy:"],
  [(doc, who, row) => row.open, "have row, because only table policies receive a row"],
  [(doc) => { return doc.open; }, "must be an arrow function"],
  [function (doc) { return doc.open; }, "must be an arrow function"],
]) {
  test(`it is refused: ${policy}`, () => assert.throws(() => spelt(policy), (error) => error.message.includes(wrong)));
}
