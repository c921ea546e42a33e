// The handler context `ctx`: the current command, and the methods that schedule alarms and contact other parties.

import { jsonOf } from "../json.js";
import { noteEvent } from "./audiences.js";
import { below, newId } from "./call.js";
import { policyName } from "./conditions.js";
import { call } from "./current.js";
import { checked } from "./options.js";
import { elsewhere } from "./others.js";
import { shown } from "./values.js";

function written(types, values = {}) {
  const json = {};
  let others = Object.keys(values).length;
  for (const name in types) {
    if (values[name] === undefined) {
      if (types[name].given === undefined) throw new TypeError(`${name} is missing`);
      continue;
    }
    json[name] = types[name].write(values[name]);
    others -= 1;
  }
  const unknown = others > 0 && Object.keys(values).find((name) => !Object.hasOwn(types, name));
  if (unknown) throw new TypeError(`there is no ${unknown}, but ${Object.keys(types).join(", ") || "nothing"}`);
  return json;
}

function milliseconds(ms) {
  if (!Number.isFinite(ms)) throw new TypeError(`${shown(ms)} is no number of milliseconds`);
  return Math.round(ms);
}

/** names: of the exported parts. */
export function contextOf(names) {
  const nameOf = (part, ...kinds) => {
    if (!kinds.includes(part?.kind)) throw new TypeError(`${shown(part)} is no ${kinds.join(" or ")} of this document`);
    return names.get(part);
  };
  const tell = (effect) => { call.effects.push(effect); };
  const arm = (when, alarm, args, { id } = {}) =>
    tell({ ...when, call: nameOf(alarm, "alarm"), args: written(alarm.args, args), ...(id !== undefined && { id }) });
  return {
    get sender() { return call.request.who; },
    get key() { return globalThis.mootRead("", "key"); },
    get cause() { return call.request.cause; },
    get now() { return new Date(call.request.now); },
    after: (ms, alarm, args, options) => arm({ do: "after", ms: milliseconds(ms) }, alarm, args, checked("ctx.after", options)),
    every: (ms, alarm, args, options) => arm({ do: "every", ms: milliseconds(ms) }, alarm, args, checked("ctx.every", options)),
    at: (time, alarm, args, options) => arm({ do: "at", time: milliseconds(+time) }, alarm, args, checked("ctx.at", options)),
    cron(expression, alarm, args, options = {}) {
      const { zone } = checked("ctx.cron", options);
      if (zone !== undefined && typeof zone?.name !== "string") throw new TypeError(`the zone must be a timeZone(name), not ${shown(zone)}`);
      arm({ do: "cron", expression, zone: zone?.name ?? null }, alarm, args, options);
    },
    cancel: (what) => tell(typeof what === "string" ? { do: "cancel", id: what } : { do: "cancel", call: nameOf(what, "alarm", "answer") }),
    ask(of, request, then, within, options) {
      const { disclose } = checked("ctx.ask", options) ?? {};
      const json = then?.request ? then.request.write(request) : jsonOf(request);
      tell({ do: "ask", of, request: json, then: nameOf(then, "answer"), within: milliseconds(within), disclose });
    },
    send(message, to, args, options = {}) {
      const { then, within, onMissing } = checked("ctx.send", options);
      const { space = "", name } = (message?.kind === "message" && elsewhere.get(message)) || { name: nameOf(message, "message") };
      tell({
        do: "send", to, ...(space && { space }), call: name, args: written(message.args, args),
        ...(then && { then: nameOf(then, "answer") }),
        ...(within !== undefined && { within: milliseconds(within) }),
        ...(onMissing === "create" && { creates: true }),
      });
    },
    get refused() { return globalThis.mootRead("", "refused"); },
    emit(event, fields, options) {
      checked("ctx.emit", options === undefined || options?.constructor === Object ? options : { to: options }); // in Python, this argument is the policy
      const name = nameOf(event, "event"), to = typeof event.to === "function" ? { to: policyName("hears", name) } : {};
      const effect = { do: "emit", event: name, fields: written(event.fields, fields), ...to, disclose: options?.disclose };
      tell(effect);
      noteEvent(effect);
    },
    delete: () => tell({ do: "delete" }),
    random: below,
    shuffled(items) {
      const all = Array.from(items);
      for (let at = all.length - 1; at > 0; at--) {
        const other = below(at + 1);
        [all[at], all[other]] = [all[other], all[at]];
      }
      return all;
    },
    newId,
  };
}
