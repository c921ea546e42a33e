// The part of lockers.py that the clients use, in TypeScript.
import { anyone, blob, document, hours, int, list, maybe, measure, principal, record, set, str } from "moot-client/document";

export const kiosk = document({
  gate: (doc, who) => doc.couriers.has(who),
  state: { couriers: set(principal), street: str, email: str.default(""), doors: list(int), photo: maybe(blob) },
  visible: { street: anyone, email: anyone, doors: anyone, photo: anyone },
});

export const construct = kiosk.construct({
  args: { street: str },
  run(doc, ctx, { street }) {
    doc.street = street;
    doc.couriers.add(ctx.sender);
  },
});

export const identified = kiosk.identify({
  run(doc, ctx, user) {
    doc.email = user.email;
    doc.couriers.add(ctx.sender);
  },
});

export const opened = kiosk.answer({
  request: record("OpenDoor", { door: int }),
  value: int,
  run(doc, ctx, door) {
    doc.doors.push(door ?? -1);
  },
});

export const unlock = kiosk.message({
  args: { door: int },
  run(doc, ctx, { door }) {
    ctx.ask("door@devices", { door }, opened, hours(1));
  },
});

export const attach = kiosk.message({
  args: { photo: blob },
  run(doc, ctx, { photo }) {
    doc.photo = photo;
  },
});

export const site = kiosk.export({
  returns: record("Site", { street: str, openings: int }),
  run: (doc) => ({ street: doc.street, openings: doc.doors.length }),
});

export const Fleet = kiosk.aggregate(site, { gate: anyone, measures: { streets: measure.index(["street"], { words: "street" }) } });
