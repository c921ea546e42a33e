// The document type of `moot bench features` in TypeScript. It does the same as ticket.py.

import { anyone, blob, document, hours, int, list, maybe, measure, record, str } from "moot-client/document";

const Comment = record("Comment", { author: str, text: str, votes: int });
const content = { title: str, body: str, priority: int, comments: list(Comment) };

export const ticket = document({
  version: 1,
  gate: anyone,
  state: { ...content, revision: int.default(0), note: str.default(""), attachment: maybe(blob) },
  visible: { revision: anyone, title: anyone, body: anyone, priority: anyone, comments: anyone, note: anyone, attachment: anyone },
});

function change(doc: { revision: number }, fields: object) {
  Object.assign(doc, fields);
  doc.revision += 1;
}

export const construct = ticket.construct({ args: content, run: (doc, _ctx, args) => change(doc, args) });
export const edit = ticket.message({ args: content, run: (doc, _ctx, args) => change(doc, args) });
export const annotate = ticket.message({ args: { text: str }, run: (doc, _ctx, { text }) => change(doc, { note: text }) });
export const attach = ticket.message({ args: { file: blob }, run: (doc, _ctx, { file }) => change(doc, { attachment: file }) });
export const reviewed = ticket.answer({ value: str, run: (doc, _ctx, verdict) => change(doc, { note: verdict ?? "" }) });

export const forward = ticket.message({
  args: { to: str, text: str },
  run(_doc, ctx, { to, text }) {
    ctx.send(annotate, to, { text });
  },
});

export const review = ticket.message({
  args: { text: str },
  run(_doc, ctx, { text }) {
    ctx.ask(ctx.sender, text, reviewed, hours(1));
  },
});

export const postEdit = ticket.post("/edit", {
  body: record("Content", content),
  run: (doc, _ctx, _args, { body }) => change(doc, body),
});

export const postForward = ticket.post("/forward", {
  body: record("Forwarding", { to: str, text: str }),
  run(_doc, ctx, _args, { body }) {
    ctx.send(annotate, body.to, { text: body.text });
  },
});

export const page = ticket.get("/page", {
  returns: record("Page", { revision: int, title: str, body: str, comments: list(Comment) }),
  run: ({ revision, title, body, comments }) => ({ revision, title, body, comments: [...comments] }),
});

export const summary = ticket.export({
  returns: record("Summary", { title: str, body: str, priority: int, revision: int }),
  run: ({ title, body, priority, revision }) => ({ title, body, priority, revision }),
});

export const Board = ticket.aggregate(summary, {
  gate: anyone,
  measures: {
    revisions: measure.sum("revision"),
    queue: measure.index(["priority"]),
    search: measure.index(["title"], { words: "body" }),
  },
});
