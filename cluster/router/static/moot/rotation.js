// Keeps tabs from redeeming one refresh token twice. A duplicated tab has a copy of the original's token, and a provider that
// rotates refresh tokens treats a second use as theft.
//
// A login counts its rotations. Tabs renew it under a lock, and publish the count before they release the lock. They publish it
// both in localStorage, which outlives the tab, and as the name of another lock, which other processes see without delay. Neither
// contains a token.

import { tryToStore } from "./logouts.js";

const ROTATIONS = "moot-login-rotations";
const LOGINS_MAX = 32; // in localStorage; the least recently renewed ones are dropped

const stored = () => JSON.parse(globalThis.localStorage?.getItem(ROTATIONS) ?? "[]");
let release; // of the lock that publishes this tab's count

/** Whether `login` has the refresh token that has replaced the one in `old`. */
export const supersedes = (login, old) => !!old?.refresh && login?.id === old.id && login.rotations > (old.rotations ?? 0);

/**
 * Calls `redeem` and returns the renewed login, or returns nothing if another tab has spent the refresh token.
 *
 * signal: aborts the wait for other tabs.
 */
export function redeemOnce(login, redeem, signal) {
  const { locks } = navigator;
  const attempt = async () => {
    const held = (await locks?.query())?.held.map(({ name }) => name.split(" ")) ?? [];
    const published = held.filter(([kind]) => kind === ROTATIONS).map(([, id, count]) => ({ id, rotations: Number(count) }));
    if ([...published, ...stored()].some((each) => supersedes(each, login))) return;
    const renewed = await redeem();
    if (supersedes(renewed, login)) await publish(renewed, locks);
    return renewed;
  };
  return locks ? locks.request(`moot-login-renewal ${login.id}`, { signal }, attempt) : attempt();
}

async function publish({ id, rotations }, locks) {
  tryToStore(ROTATIONS, JSON.stringify([...stored().filter((each) => each.id !== id), { id, rotations }].slice(-LOGINS_MAX)));
  if (!locks) return;
  release?.();
  release = await new Promise((granted, failed) => {
    locks.request(`${ROTATIONS} ${id} ${rotations}`, { mode: "shared" }, () => new Promise(granted)).catch(failed);
  });
}
