// Merges a snapshot and later updates into a new snapshot. It has no imports, so that any JavaScript host can run it.
//
// Invariant: the result has the content of every update that Yjs accepts, and nothing that Yjs applied in a call that failed.

/**
 * Returns the new snapshot. It keeps updates whose predecessors are missing. Throws if Yjs cannot load the old snapshot.
 *
 * Y: the module `yjs`.
 * snapshot: the old snapshot, which is empty if there is none.
 * gc: whether to discard deleted content, which `Y.snapshot` needs.
 */
export function snapshotOf(Y, snapshot, updates, { gc = true } = {}) {
  const old = snapshot.length > 0 ? [snapshot] : [];
  const decodable = updates.filter((update) => attempt(() => Y.decodeUpdate(update)));
  const whole = (parts) => encoded(Y, docOf(Y, parts, gc));
  return attempt(() => whole([...old, ...decodable])) ?? whole(withoutRejected(Y, old, decodable, gc));
}

/**
 * Finds the updates that Yjs rejects by bisection, and returns updates with the content of all others.
 *
 * Yjs fails only when it integrates an update, which may be during the call that supplies its predecessor. So `base` holds only
 * integrated content, and an update that has to wait is tried again by itself. Otherwise the predecessor would get the blame.
 */
function withoutRejected(Y, old, updates, gc) {
  let base = integrated(Y, old, gc), before;
  let waiting = [...old.flatMap((snapshot) => waitingIn(Y, snapshot, base.update)), ...updates];
  const add = (some) => {
    const next = attempt(() => integrated(Y, [base.update, ...some], gc));
    if (next) return (base = next).isComplete ? [] : some;
    const half = some.length >> 1;
    return half > 0 ? [...add(some.slice(0, half)), ...add(some.slice(half))] : [];
  };
  do {
    before = base.clocks;
    waiting = add(waiting);
  } while (waiting.length > 0 && base.clocks > before);
  return [base.update, ...waiting];
}

/** Returns what a snapshot has beyond its integrated content: the deletions, and one update for each client, to be judged alone. */
function waitingIn(Y, snapshot, content) {
  const rest = Y.diffUpdate(snapshot, Y.encodeStateVectorFromUpdate(content)), ends = Y.parseUpdateMeta(rest).to;
  const only = (client) => Y.diffUpdate(rest, Y.encodeStateVector(new Map([...ends].filter(([other]) => other !== client))));
  return [undefined, ...ends.keys()].map(only);
}

/** Returns the content that does not wait for a predecessor, whether that is all, and a number that grows with the content. */
function integrated(Y, updates, gc) {
  const doc = docOf(Y, updates, gc), { store } = doc;
  const isComplete = !store.pendingStructs && !store.pendingDs;
  store.pendingStructs = store.pendingDs = null;
  const clocks = [...store.clients.keys()].reduce((sum, client) => sum + Y.getState(store, client), 0);
  return { update: encoded(Y, doc), isComplete, clocks };
}

/** Uses one transaction, because between two, Yjs would delete formatting marks that look redundant at that point. */
function docOf(Y, updates, gc) {
  const doc = new Y.Doc({ gc });
  doc.transact(() => updates.forEach((update) => Y.applyUpdate(doc, update)));
  return doc;
}

/** Throws unless a reader can load the result. */
function encoded(Y, doc) {
  const update = Y.encodeStateAsUpdate(doc);
  docOf(Y, [update], true);
  return update;
}

function attempt(step) {
  try {
    return step();
  } catch {
    return undefined;
  }
}
