// A Yjs provider that keeps a Y.Doc in sync with a Moot document. provider.d.ts documents its members.

import { Awareness } from "y-protocols/awareness";
import { PresenceBridge } from "./awareness.js";
import { Synchronizer } from "./synchronizer.js";
import { checkKeepsFormats } from "./updates.js";

export class MootProvider {
  synced = false;
  saved = false;
  readOnly = false;
  error = undefined;

  #remote;
  #synchronizer; // outlives a connection, to deliver its last edits
  #presence;
  #unsubscribe; // set between `connect` and `disconnect`
  #status = "disconnected";
  #isPaused = false; // whether `disconnect` was called, as opposed to `destroy`
  #hasHeldEdits = false; // whether `doc` has changed since then
  #ownsAwareness;
  #listeners = new Map();
  #isDestroyed = false;

  constructor(remote, doc, { awareness, connect = true } = {}) {
    checkKeepsFormats();
    this.doc = doc;
    this.awareness = awareness ?? new Awareness(doc);
    this.#remote = remote;
    this.#ownsAwareness = !awareness;
    doc.on("destroy", this.destroy);
    if (connect) this.#open();
  }

  connect() {
    if (this.#isDestroyed) return;
    if (!this.#unsubscribe) return this.#open();
    // A binding adds its listeners, calls this method, and waits for events that may already have fired.
    if (this.#status !== "disconnected") this.#emit("status", { status: this.#status });
    if (this.synced) this.#emit("sync", true);
  }

  disconnect() {
    if (!this.#unsubscribe) return;
    this.#isPaused = true;
    this.doc.on("update", this.#hold);
    this.#close();
    this.#announce();
  }

  on(name, listener) {
    this.#listeners.set(name, (this.#listeners.get(name) ?? new Set()).add(listener));
    return () => this.off(name, listener);
  }

  off(name, listener) {
    this.#listeners.get(name)?.delete(listener);
  }

  principalOf(clientId) {
    return this.#presence?.principalOf(clientId);
  }

  destroy = () => {
    if (this.#isDestroyed) return;
    this.#isDestroyed = true;
    this.#listeners.clear();
    if (this.#unsubscribe) this.#close();
    this.#stopHolding();
    this.doc.off("destroy", this.destroy);
    if (this.#ownsAwareness) this.awareness.destroy();
  };

  #open() {
    const remote = this.#remote, announce = () => this.#announce();
    this.#isPaused = this.#hasHeldEdits = false;
    this.#stopHolding();
    this.#unsubscribe = remote.client.subscribe(announce);
    this.#synchronizer = new Synchronizer(remote, this.doc, this, announce, this.#synchronizer);
    this.#presence = new PresenceBridge(remote, this.awareness); // second, so that cursors follow the text to which they refer
  }

  #close() {
    this.#unsubscribe();
    this.#unsubscribe = undefined;
    this.#presence.close();
    this.#synchronizer.detach();
  }

  #hold = () => {
    this.#hasHeldEdits = true;
    this.#remote.client.markUnsaved(this, true);
    this.#announce();
  };

  #stopHolding() {
    this.doc.off("update", this.#hold);
    this.#remote.client.markUnsaved(this, false);
  }

  /** Updates the public members, and emits an event for each one that changed. */
  #announce() {
    const { state } = this.#synchronizer;
    state.synced &&= !this.#isPaused;
    state.saved &&= !this.#hasHeldEdits;
    if (state.error?.name === "DocumentReplaced") this.#presence.close();
    const changed = Object.keys(state).filter((name) => this[name] !== state[name]);
    Object.assign(this, state);
    for (const name of changed) this.#emit(name, this[name]);
    this.#announceStatus();
    if (changed.includes("synced")) this.#emit("sync", this.synced);
    if (changed.length > 0) this.#emit("change", this);
  }

  #announceStatus() {
    const { client } = this.#remote;
    const status = this.#isPaused || client.isOver ? "disconnected" : client.status === "connected" ? "connected" : "connecting";
    if (status === this.#status) return;
    this.#status = status;
    this.#emit("status", { status });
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
