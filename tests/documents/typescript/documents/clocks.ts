// A document that uses time zones and a cron alarm.

import { anyone, datetime, document, int, isTimeZone, list, refusal, str, timeZone } from "moot-client/document";

const TOKYO = timeZone("Asia/Tokyo");

export const UnknownZone = refusal("There is no such time zone.");
export const clocks = document({ gate: anyone, state: { rung: list(datetime) }, visible: { rung: anyone } });

export const plan = clocks.message({
  args: { expression: str, zone: str },
  run(_doc, ctx, { expression, zone }) {
    if (!isTimeZone(zone)) throw new UnknownZone();
    ctx.cron(expression, ring, {}, { zone: timeZone(zone), id: "ring" });
  },
});

export const ring = clocks.alarm({ run(doc, ctx) { doc.rung.push(ctx.now); } });

export const hoursInTokyo = clocks.view({ returns: list(int), run: (doc) => doc.rung.map((time) => TOKYO.local(time).hour) });

export const convert = clocks.message({
  args: { time: datetime, name: str },
  returns: str,
  run(_doc, _ctx, { time, name }) {
    const zone = timeZone(name), local = zone.local(time);
    return JSON.stringify([...Object.values(local), +zone.instant(local), +zone.instant({ ...local, day: local.day + 1 })]);
  },
});
