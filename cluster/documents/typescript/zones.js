// Time zones. The host evaluates the rules in the bundle, so documents in all languages get the same results.
//
// The build requests these rules only if this file is part of the program, so the library itself must not use it.

import { call } from "./current.js";
import { shown } from "./values.js";

/** Returns [offset, abbreviation] at the instant `ms`, followed by the offsets of the wall time `ms` before and after a transition. */
function lookUp(name, ms) {
  if (call.request === undefined) throw new Error("time zone rules are available only in handlers and views");
  if (!Number.isFinite(ms)) throw new RangeError("the date is invalid");
  const found = typeof name === "string" && /^[\w/+-]{1,64}$/.test(name) && globalThis.mootRead("-zone", `${Math.floor(ms / 1000)} ${name}`);
  return found ? JSON.parse(found) : undefined;
}

export const isTimeZone = (name) => lookUp(name, 0) !== undefined;

export function timeZone(name) {
  const offsets = (ms) => {
    const found = lookUp(name, ms);
    if (found === undefined) throw new RangeError(`there is no time zone ${shown(name)}`);
    return found;
  };
  return {
    name,
    local(time) {
      const [seconds, abbreviation] = offsets(+time), offset = seconds * 1000, wall = new Date(+time + offset);
      return {
        year: wall.getUTCFullYear(), month: wall.getUTCMonth() + 1, day: wall.getUTCDate(), weekday: wall.getUTCDay() || 7,
        hour: wall.getUTCHours(), minute: wall.getUTCMinutes(), second: wall.getUTCSeconds(), millisecond: wall.getUTCMilliseconds(),
        offset, abbreviation,
      };
    },
    instant({ year, month, day, hour = 0, minute = 0, second = 0, millisecond = 0, offset }) {
      const wall = new Date(0);
      wall.setUTCFullYear(year, month - 1, day); // Date.UTC would add 1900 to the years below 100
      wall.setUTCHours(hour, minute, second, millisecond);
      const [, , before, after] = offsets(+wall);
      return new Date(+wall - 1000 * (after < before && offset === after * 1000 ? after : before));
    },
  };
}
