// A Yjs provider that keeps a Y.Doc in sync with a Moot document. provider.d.ts documents its members.

import * as Y from "yjs";
import { Awareness } from "y-protocols/awareness";
import { PresenceBridge } from "./awareness.js";
import { Task } from "./task.js";
import { applyValid, base64Of, MESSAGE_BYTES_MAX, missingFrom, takeBatch, updatesAfter } from "./updates.js";

export class MootProvider {
  synced = false;
  saved = false;
  readOnly = false;
  error = undefined;

  #remote;
  #presence;
  #ownsAwareness;
  #unsubscribe;
  #listeners = new Map();
  #view; // the previous view
  #epoch; // the epoch that `doc` has caught up with
  #contentId = "";
  #applied = 0; // the number of the last update of that epoch that `doc` includes
  #queue = []; // local updates that are neither saved nor in flight
  #receiving = new Task(() => this.#receive(), () => this.#announce());
  #sending = new Task(() => this.#send(), () => this.#announce());
  #inFlight = false;
  #replaced; // the error that has stopped the provider for good
  #isStopped = false;

  constructor(remote, doc, { awareness } = {}) {
    this.doc = doc;
    this.awareness = awareness ?? new Awareness(doc);
    this.#ownsAwareness = !awareness;
    this.#remote = remote;
    this.#presence = new PresenceBridge(remote, this.awareness);
    doc.on("update", this.#edited);
    doc.on("destroy", this.destroy);
    // A view that is already there waits, so that the caller can add listeners first.
    this.#unsubscribe = remote.subscribe(() => queueMicrotask(() => this.#viewChanged()));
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
    this.#listeners.clear();
    this.#stop();
    this.doc.off("destroy", this.destroy);
    if (this.#ownsAwareness) this.awareness.destroy();
  };

  #stop() {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.doc.off("update", this.#edited);
    this.#receiving.stop();
    this.#sending.stop();
    this.#presence.close();
    this.#unsubscribe();
  }

  /** Whether `doc` has caught up with the document's current epoch. */
  get #isCurrent() {
    return !this.#isStopped && this.#epoch !== undefined && this.#epoch === this.#remote.position.epoch;
  }

  #edited = (update, origin) => {
    if (origin === this || this.#epoch === undefined) return; // `#catchUp` finds the edits that precede it
    this.#queue.push(update);
    this.#sending.start();
    this.#announce();
  };

  #viewChanged() {
    if (this.#isStopped) return;
    const { view, error } = this.#remote;
    // A compaction or a new permission may have removed the reason for a failure.
    if (view?.through !== this.#view?.through || view?.editable !== this.#view?.editable) {
      this.#receiving.skipDelay();
      this.#sending.skipDelay();
    }
    this.#view = view;
    this.#receiving.start();
    this.#sending.start();
    this.#presence.show(error ? undefined : view?.awareness); // after the text, to which cursors refer
    this.#announce();
  }

  async #receive() {
    const { view, position, error } = this.#remote;
    if (error || view?.last === undefined) return; // there is no view yet, or it hides the content
    const isCurrent = this.#isCurrent;
    if (isCurrent && view.last <= this.#applied) return;
    if (this.#contentId && view.content_id !== this.#contentId) {
      const message = "the document no longer has the content that this provider was editing";
      this.#replaced = Object.assign(new Error(message), { name: "DocumentReplaced" });
      return this.#stop();
    }
    let updates = updatesAfter(view, isCurrent ? this.#applied : 0);
    if (updates.some((update) => update.hash)) updates = await this.#download(updates);
    if (this.#isStopped) return;
    this.#contentId = view.content_id;
    this.#applied = view.last;
    if (!isCurrent) this.#catchUp(updates, position.epoch);
    applyValid(this.doc, updates, this);
  }

  async #download(updates) {
    const downloaded = [];
    for (const update of updates) {
      downloaded.push(update.hash ? new Uint8Array(await (await this.#remote.blob(update)).arrayBuffer()) : update);
    }
    return downloaded;
  }

  /** Queues what only `doc` has: edits made before the first view, for example offline, or lost by a restore of the cluster. */
  #catchUp(stored, epoch) {
    this.#epoch = epoch;
    this.#queue = missingFrom(stored, this.doc);
    this.#sending.start();
  }

  /** One message is in flight at a time. Edits made meanwhile are merged into the next one. */
  async #send() {
    const remote = this.#remote;
    while (this.#queue.length > 0 && this.#isCurrent && !remote.error && remote.view.editable) {
      const update = Y.mergeUpdates(takeBatch(this.#queue));
      this.#inFlight = true;
      try {
        if (update.length <= MESSAGE_BYTES_MAX) await remote.send("push", { data: base64Of(update) });
        else await remote.send("push_file", { file: await remote.upload(new Blob([update])) });
      } catch (error) {
        this.#queue.unshift(update); // it may have been stored, but applying an update twice is harmless
        throw error;
      } finally {
        this.#inFlight = false;
      }
    }
  }

  /** Recomputes the public state, and emits an event for each member that changed. */
  #announce() {
    const { view, error } = this.#remote;
    const synced = this.#isCurrent;
    // UNKNOWN_BLOB means that a compaction overtook a download. The next view names the new snapshot.
    const receiveError = this.#receiving.error?.reason === "UNKNOWN_BLOB" ? undefined : this.#receiving.error;
    const state = {
      synced,
      saved: synced && !this.#inFlight && this.#queue.length === 0,
      readOnly: Boolean(this.#replaced || error || (view && !view.editable)),
      error: this.#replaced ?? error ?? this.#sending.error ?? receiveError,
    };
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
