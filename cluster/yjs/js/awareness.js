// Carries the Yjs awareness protocol, which editors use for cursors, over a document's presence field.
//
// Any viewer can publish any value, and only the principal in a connection's name is authentic. A peer is therefore identified by
// its principal together with the client ID that it claims, so that nobody can move or hide the cursor of another user.

import * as Y from "yjs";
import { applyAwarenessUpdate, encodeAwarenessUpdate, removeAwarenessStates } from "y-protocols/awareness";

const PRESENCE_BYTES_MAX = 2048;
/** Yjs generates client IDs below this number. */
const FIRST_SPARE_ID = 2 ** 32;

/** The entries of each handle's bridges, in the order of their latest changes. A handle has only one presence value. */
const entriesOf = new WeakMap();

const byteLength = (value) => new TextEncoder().encode(JSON.stringify(value)).length;
const isCount = (value) => Number.isSafeInteger(value) && value >= 0;

export class PresenceBridge {
  #remote;
  #awareness;
  #entries;
  #unsubscribe;
  #shown; // the presence field that `#peers` reflects
  #peers = new Map(); // { id, principal, entry } by principal and claimed ID. `id` is the peer's key in the awareness
  #spareId = FIRST_SPARE_ID;
  #hasWarned = false;

  constructor(remote, awareness) {
    this.#remote = remote;
    this.#awareness = awareness;
    if (!entriesOf.has(remote)) entriesOf.set(remote, new Map());
    this.#entries = entriesOf.get(remote);
    awareness.on("update", this.#publish);
    this.#publish();
    const show = () => this.#unsubscribe && this.#show(remote.current ? remote.view.awareness : undefined);
    this.#unsubscribe = remote.subscribe(() => queueMicrotask(show));
  }

  close() {
    if (!this.#unsubscribe) return;
    this.#unsubscribe();
    this.#unsubscribe = undefined;
    this.#awareness.off("update", this.#publish);
    this.#present(null);
    this.#show(undefined);
  }

  principalOf(id) {
    return [...this.#peers.values()].find((peer) => peer.id === id)?.principal;
  }

  /** Publishes the local state, without its largest fields if it exceeds the limit. */
  #publish = (_, origin) => {
    if (origin === this) return;
    const client = this.#awareness.clientID, local = this.#awareness.getLocalState();
    if (local === null) return this.#present(null);
    const { clock } = this.#awareness.meta.get(client), state = { ...local };
    const entry = () => ({ client, clock, state: JSON.stringify(state) });
    while (byteLength(entry()) > PRESENCE_BYTES_MAX) {
      const [largest] = Object.entries(state).sort((one, other) => byteLength(other) - byteLength(one))[0];
      delete state[largest];
      if (!this.#hasWarned) console.warn(`moot: the awareness field "${largest}" is not shared: the state exceeds ${PRESENCE_BYTES_MAX} bytes`);
      this.#hasWarned = true;
    }
    this.#present(entry());
  };

  /** Replaces this bridge's entry, and publishes the one that changed last. An empty state never hides another provider's cursor. */
  #present(entry) {
    if (entry?.state !== this.#entries.get(this)?.state) this.#entries.delete(this);
    if (entry) this.#entries.set(this, entry);
    const entries = [...this.#entries.values()].reverse();
    this.#remote.present(entries.find(({ state }) => state !== "{}") ?? entries[0] ?? null);
  }

  /** Updates the awareness from the view's presence field. */
  #show(presence) {
    if (presence === this.#shown) return;
    this.#shown = presence;
    const awareness = this.#awareness, claims = this.#claims(presence ?? {}), gone = [];
    for (const [key, { id }] of this.#peers) {
      if (claims.has(key)) continue;
      this.#peers.delete(key);
      gone.push(id);
    }
    removeAwarenessStates(awareness, gone, this);
    for (const id of gone) awareness.meta.delete(id);

    const changed = { states: new Map(), meta: new Map() };
    for (const [key, { principal, entry }] of claims) {
      const known = this.#peers.get(key);
      if (known?.entry === entry) continue;
      const id = known?.id ?? this.#freeId(entry.client);
      this.#peers.set(key, { id, principal, entry });
      changed.states.set(id, stateOf(entry));
      changed.meta.set(id, { clock: (awareness.meta.get(id)?.clock ?? 0) + 1 }); // presence is ordered, and a clock can be forged
    }
    if (changed.states.size > 0) applyAwarenessUpdate(awareness, encodeAwarenessUpdate(changed, [...changed.states.keys()]), this);
  }

  /** Returns the newest entry of each peer. After a failover, a peer briefly has two connections. */
  #claims(presence) {
    const claims = new Map();
    for (const [connection, entry] of Object.entries(presence)) {
      const principal = connection.slice(0, connection.lastIndexOf("#")), key = `${principal} ${entry.client}`;
      const isOutdated = claims.get(key)?.entry.clock > entry.clock;
      if (entry.client !== this.#awareness.clientID && !isOutdated) claims.set(key, { principal, entry });
    }
    return claims;
  }

  #freeId(claimed) {
    return isCount(claimed) && claimed < FIRST_SPARE_ID && this.principalOf(claimed) === undefined ? claimed : this.#spareId++;
  }
}

/** Returns a peer's state, or null if it is not a JSON object. */
function stateOf(entry) {
  let state;
  try {
    state = JSON.parse(entry.state);
  } catch {
    return null;
  }
  if (typeof state !== "object" || Array.isArray(state)) return null;
  if (state?.cursor != null) {
    // Editor bindings throw if a cursor is malformed.
    const anchor = positionOf(state.cursor.anchor), head = positionOf(state.cursor.head);
    state.cursor = anchor && head ? { ...state.cursor, anchor, head } : null;
  }
  if (state?.focusing) {
    for (const end of ["anchorPos", "focusPos"]) if (state[end] != null) state[end] = positionOf(state[end]); // Lexical's cursor
  }
  return state;
}

/** Returns the Yjs relative position that a JSON value describes, or null. */
function positionOf(json) {
  const position = Y.createRelativePositionFromJSON(json ?? {}), id = position.item ?? position.type;
  const isAnchored = id ? isCount(id.client) && isCount(id.clock) : position.tname !== null;
  return isAnchored && typeof (position.tname ?? "") === "string" && typeof position.assoc === "number" ? position : null;
}
