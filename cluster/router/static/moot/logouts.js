// Makes a logout hold in tabs that cannot hear of it, because they are frozen, closed or showing another site.
//
// Each logout starts a new generation, whose ID is in localStorage. A login is valid only in the generation in which it began.
// Unlike a timestamp, this does not depend on the clock.

const GENERATION = "moot-login-generation";
const LOGGED_OUT = "moot-logged-out"; // until the next login, which may be in another tab and days later
const FIRST = "0".repeat(43); // as long as later IDs

/** Stores a value in localStorage, unless that is full or unavailable. */
export function tryToStore(key, value) {
  try {
    localStorage.setItem(key, value);
  } catch {}
}

export const currentGeneration = () => globalThis.localStorage?.getItem(GENERATION) ?? FIRST;

/** Whether nobody has logged in since the last logout. */
export const isLoggedOut = () => LOGGED_OUT in (globalThis.localStorage ?? {});

/** Whether a logout has ended this login. Clients of release 0.3 set only LOGGED_OUT, and their logins have no generation. */
export const hasEnded = ({ generation = FIRST, token }) => generation !== currentGeneration() || (!!token && isLoggedOut());

/** Records a login. It reserves room for the generation, so that a logout succeeds even if the storage fills up. */
export function noteLogin() {
  localStorage.removeItem(LOGGED_OUT);
  if (!(GENERATION in localStorage)) tryToStore(GENERATION, FIRST);
}

/** Ends all logins of this site. generation: a new random ID. */
export function noteLogout(generation) {
  tryToStore(GENERATION, generation);
  tryToStore(LOGGED_OUT, "");
}
