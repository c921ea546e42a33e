/** Follows a purse, whose file it imports, another crew, and people in Python. */
import { anyone, dict, document, int, list, maybe, record, space, str, table } from "moot-client/document";
import { worth } from "./purse";

const knownAs = space("people").export("known_as", str);
const rename = space("people").message("rename", { args: { name: str } });

export const crew = document({
  gate: anyone,
  state: { payer: maybe(str), rival: str.default(""), members: table(record("Member", { key: str }), "key"), news: list(str) },
  visible: { news: anyone },
});

export const size = crew.export({ returns: int, run: (doc) => doc.members.size });
export const funds = crew.link(worth, { key: (doc) => doc.payer });
export const other = crew.link(size, { key: (doc) => doc.rival });
export const names = crew.links(knownAs, {
  keys: (doc) => [...doc.members].map((member) => member.key),
  run(doc, ctx) {
    doc.news.push(`${ctx.key} has ${names.of(doc).get(ctx.cause)}`);
  },
});

export const charge = crew.message({
  args: { payer: maybe(str) },
  returns: maybe(int),
  run(doc, _ctx, { payer }) {
    doc.payer = payer;
    return funds.of(doc)?.count ?? null;
  },
});
export const challenge = crew.message({ args: { rival: str }, run(doc, _ctx, { rival }) { doc.rival = rival; } });
export const hire = crew.message({
  args: { keys: list(str) },
  returns: int,
  run(doc, _ctx, { keys }) {
    for (const key of keys) doc.members.put({ key });
    return names.of(doc).size;
  },
});
export const call = crew.message({ args: { key: str, name: str }, run: (_doc, ctx, { key, name }) => ctx.send(rename, key, { name }) });

export const linked = crew.view({
  returns: dict(maybe(int)),
  run: (doc) => ({ funds: funds.of(doc)?.count ?? null, other: other.of(doc) }),
});
