// A Yjs provider that keeps a Y.Doc in sync with a Moot document. provider.d.ts documents its members.

import { Awareness } from "y-protocols/awareness";
import { PresenceBridge } from "./awareness.js";
import { Synchronizer } from "./synchronizer.js";

export class MootProvider {
  synced = false;
  saved = false;
  readOnly = false;
  error = undefined;

  #synchronizer;
  #presence;
  #ownsAwareness;
  #listeners = new Map();
  #isDestroyed = false;

  constructor(remote, doc, { awareness } = {}) {
    this.doc = doc;
    this.awareness = awareness ?? new Awareness(doc);
    this.#ownsAwareness = !awareness;
    this.#synchronizer = new Synchronizer(remote, doc, this, () => this.#announce());
    this.#presence = new PresenceBridge(remote, this.awareness); // second, so that cursors follow the text to which they refer
    doc.on("destroy", this.destroy);
  }

  on(name, listener) {
    this.#listeners.set(name, (this.#listeners.get(name) ?? new Set()).add(listener));
    return () => this.off(name, listener);
  }

  off(name, listener) {
    this.#listeners.get(name)?.delete(listener);
  }

  principalOf(clientId) {
    return this.#presence.principalOf(clientId);
  }

  destroy = () => {
    if (this.#isDestroyed) return;
    this.#isDestroyed = true;
    this.#listeners.clear();
    this.#presence.close();
    this.#synchronizer.detach();
    this.doc.off("destroy", this.destroy);
    if (this.#ownsAwareness) this.awareness.destroy();
  };

  /** Updates the public members, and emits an event for each one that changed. */
  #announce() {
    const { state } = this.#synchronizer;
    if (state.error?.name === "DocumentReplaced") this.#presence.close();
    const changed = Object.keys(state).filter((name) => this[name] !== state[name]);
    Object.assign(this, state);
    for (const name of changed) this.#emit(name, this[name]);
    if (changed.length > 0) this.#emit("change", this);
  }

  #emit(name, value) {
    for (const listener of [...(this.#listeners.get(name) ?? [])]) {
      try {
        listener(value);
      } catch (error) {
        console.error(error); // a faulty listener must not stop the synchronization
      }
    }
  }
}
