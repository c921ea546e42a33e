// Keeps an event from the viewers whom only a later write of its handler admits. A node applies all writes before the first event, so
// the library has to tell it which state the event's policy would have seen.

import { changesOf } from "./state.js";

/** The fields that each event's policy reads, by the event's name. The build sets them. */
export const audiences = Object.create(null);

/** The events of this call that have a policy, each with the changes to its fields at that time. */
const emitted = [];

const UNCHANGED = JSON.stringify([]);
const changed = ({ event }) => JSON.stringify(changesOf(audiences[event]));

/** Notes the effect that emits an event. */
export function noteEvent(effect) {
  if (effect.event in audiences) emitted.push({ effect, before: changed(effect) });
}

/** Marks the events that preceded the writes to their policy's fields. */
export function markEarlyEvents() {
  for (let at = 0; at < emitted.length; at++) {
    const { effect, before } = emitted[at];
    if (before === changed(effect)) continue;
    if (before !== UNCHANGED) {
      const fields = audiences[effect.event].join(", ");
      throw new TypeError(`the policy of ${effect.event} reads ${fields}: emit it before or after all writes to them, not in between`);
    }
    effect.early = true;
  }
}
