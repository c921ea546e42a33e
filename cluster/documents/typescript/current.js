// The state of the current call. Unlike call.js, this module changes no globals, so document.js may depend on it.

/** request: undefined while the program initializes. */
export const call = { request: undefined, effects: [], log: [] };
