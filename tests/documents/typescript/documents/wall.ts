/** Answers HTTP requests, like the wall of docs/authoring/web.md. */
import { anyone, BadRequest, document, form, int, list, record, refusal, str, table } from "moot-client/document";

export const Full = refusal("There is no room left.");
const Note = record("Note", { text: str, stars: int.default(0) });
const Label = record("Label", { name: str, color: str });

export const wall = document({
  gate: anyone,
  onMissing: "create",
  state: { notes: list(Note), labels: table(Label, "name") },
  visible: { notes: anyone },
});

const place = (notes: readonly unknown[], at: number) => {
  if (!(at in notes)) throw new BadRequest("there is no such note");
  return at;
};

export const page = wall.get("/", { run: (doc, who) => ({ body: `<h1>${who}</h1>`, media_type: "text/html; charset=utf-8" }) });
export const newest = wall.get("/notes", {
  args: { count: int.default(10) },
  returns: list(Note),
  run: (doc, _who, { count }) => doc.notes.slice(-count),
});
export const note = wall.get("/notes/{at}", {
  args: { at: int },
  returns: Note,
  run: (doc, _who, { at }) => doc.notes[place(doc.notes, at)]!,
});
export const color = wall.get("/labels/{name}", { run: (doc, _who, { name }, { query }) => doc.labels.get(name)?.color ?? query.else });

export const add = wall.post("/notes", {
  body: Note,
  returns: int,
  run(doc, _ctx, _args, { body }) {
    if (doc.notes.length >= 2) throw new Full();
    return doc.notes.push(body);
  },
});
export const remove = wall.delete("/notes/{at}", {
  args: { at: int },
  run(doc, _ctx, { at }) {
    doc.notes.splice(place(doc.notes, at), 1);
  },
});
export const label = wall.post("/labels", {
  body: form,
  allow: (_doc, who) => who !== "eve@acme",
  run(doc, _ctx, _args, { body, path }) {
    const { name = "", color = "" } = body;
    doc.labels.put({ name, color });
    return { status: 303, headers: { location: `${path}/${name}` } };
  },
});
export const paint = wall.put("/labels/{name}", {
  run(doc, ctx, { name }, { body }) {
    doc.labels.put({ name, color: body });
    return ctx.sender;
  },
});
