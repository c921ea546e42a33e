// Keeps the content of a Y.Doc in sync with a Moot document, and delivers the remaining edits after its provider is destroyed.
//
// Invariant: `saved` is true only if the latest view includes everything that the Y.Doc has. An acknowledgment does not prove that,
// because a restore may have removed the update or its predecessors. Whenever a view does not continue the previous one, the
// synchronizer therefore compares the Y.Doc with the whole stored content, and sends what is missing.

import * as Y from "yjs";
import { Task } from "./task.js";
import { applyValid, base64Of, continues, hasRow, MESSAGE_BYTES_MAX, missingFrom, netEffectOf, takeBatch, updatesAfter } from "./updates.js";

/** The running synchronizers of each handle. */
const running = new WeakMap();

const failure = (name, message) => Object.assign(new Error(message), { name });
const isBefore = (one, other) => (one.epoch - other.epoch || one.index - other.index) < 0;

/**
 * A synchronizer applies stored updates with the transaction origin `origin`, and calls `changed` when `state` may have changed.
 * It takes over from `previous`, a detached synchronizer of the same Y.Doc, if there is one.
 */
export class Synchronizer {
  #remote;
  #doc;
  #origin;
  #changed;
  #siblings;
  #unsubscribe;
  #receiving = new Task(() => this.#receive(), () => this.#report());
  #sending = new Task(() => this.#send(), () => this.#report());

  #conditions; // those under which the tasks last ran
  #seen; // { view, epoch } of the latest view that showed the content
  #inheritedId; // the `#contentId` of the previous synchronizer
  #breaks = 0; // how often a view has not continued the previous one
  #loaded; // { epoch, breaks, last } of the latest view that `doc` includes
  #comparedAt; // `last` at the latest comparison
  #queue = []; // updates that are neither stored nor in flight
  #inFlight = 0;
  #acknowledged = []; // { position, row } of the updates that no view has reached yet
  #hasEdits; // whether `doc` has had changes of its own since it was last saved

  #left; // the content of `doc` when the provider was destroyed
  #logged; // the latest error message that was logged since then
  #replaced; // the error that has stopped this synchronizer for good
  #readOnly; // one error object for all attempts, so that listeners hear of it once
  #isStopped = false;

  constructor(remote, doc, origin, changed, previous) {
    this.#remote = remote;
    this.#doc = doc;
    this.#origin = origin;
    this.#changed = changed;
    this.#hasEdits = doc.store.clients.size > 0;
    this.#inheritedId = previous?.#contentId;
    this.#replaced = previous?.#replaced;
    previous?.#stop();
    if (!running.has(remote)) running.set(remote, new Set());
    this.#siblings = running.get(remote).add(this);
    remote.client.markUnsaved(this, this.#hasEdits && "saving");
    doc.on("update", this.#edited);
    // A view that is already there waits, so that the caller can add listeners first.
    this.#unsubscribe = remote.subscribe(() => queueMicrotask(() => this.#advance()));
  }

  /** The provider's public members. They also account for the edits that destroyed providers of the document have left. */
  get state() {
    const { view, position, current, error } = this.#remote, [earlier] = this.#earlier;
    // UNKNOWN_BLOB means that a compaction overtook a download. The next view names the new snapshot.
    const receiveError = this.#receiving.error?.reason === "UNKNOWN_BLOB" ? undefined : this.#receiving.error;
    const sendError = this.#isSaved ? undefined : this.#sending.error;
    return {
      synced: !this.#replaced && this.#loaded !== undefined && this.#loaded.epoch === position?.epoch,
      saved: this.#isSaved && !earlier,
      readOnly: Boolean(this.#replaced || error || (current && !view.editable)),
      error: this.#replaced ?? error ?? sendError ?? receiveError ?? earlier?.state.error,
    };
  }

  /** Lets go of the Y.Doc, and stops as soon as its edits are saved. */
  detach() {
    if (this.#left) return;
    if (this.#isStopped || !this.#hasEdits) return this.#stop();
    this.#left = Y.encodeStateAsUpdate(this.#doc);
    this.#release();
    // The program may be about to close the client, so the queue does not wait for the message in flight.
    if (this.#inFlight > 0 && this.#maySend()) this.#push().catch(() => this.#advance());
    this.#report();
  }

  #release() {
    this.#doc?.off("update", this.#edited);
    this.#doc = undefined;
  }

  #stop() {
    this.#isStopped = true;
    this.#release();
    this.#receiving.stop();
    this.#sending.stop();
    this.#siblings.delete(this);
    this.#unsubscribe();
    this.#remote.client.markUnsaved(this, false);
  }

  /** The ID of the stored content that the Y.Doc has loaded, if any. */
  get #contentId() {
    return this.#loaded ? this.#seen.view.content_id : this.#inheritedId;
  }

  get #content() {
    return this.#left ?? Y.encodeStateAsUpdate(this.#doc);
  }

  get #earlier() {
    return this.#left ? [] : [...this.#siblings].filter((sibling) => sibling.#left);
  }

  /** Whether the Y.Doc has been compared with the stored content since the latest break. */
  get #isCompared() {
    return !this.#replaced && this.#loaded?.breaks === this.#breaks;
  }

  get #isSaved() {
    return this.#isCompared && this.#queue.length + this.#inFlight + this.#acknowledged.length === 0;
  }

  #report() {
    if (this.#isStopped) return;
    if (this.#isSaved) this.#hasEdits = false;
    const { space, key, client } = this.#remote, error = this.#left && this.#hasEdits && this.state.error;
    if (error && error.message !== this.#logged) {
      this.#logged = error.message;
      console.error(`moot: cannot save the last edits to ${space}/${key}: ${error.message}`);
    }
    if (this.#replaced || (this.#left && (!this.#hasEdits || client.isOver))) this.#stop();
    const isUnsaved = this.#hasEdits || this.#queue.length + this.#inFlight > 0; // the latter after a restore
    client.markUnsaved(this, isUnsaved && (this.state.error ?? "saving"));
    for (const each of this.#left ? new Set([this, ...this.#siblings]) : [this]) each.#changed();
  }

  // Local edits

  #edited = (update, origin) => {
    if (origin === this.#origin) return;
    this.#hasEdits = true;
    if (this.#loaded) this.#queue.push(update); // the first comparison finds earlier edits
    this.#sending.start();
    this.#report();
  };

  // Views

  #advance() {
    // A new watch, a restore, a compaction or a new permission may have removed the reason for a failure.
    const { view, position, current } = this.#remote, conditions = [current, position?.epoch, view?.through, view?.editable].join();
    if (conditions !== this.#conditions) {
      this.#conditions = conditions;
      this.#receiving.skipDelay();
      this.#sending.skipDelay();
    }
    this.#review();
    this.#receiving.start();
    this.#sending.start();
    this.#report();
  }

  /** Checks that the current view continues the previous one, and includes the acknowledged updates. */
  #review() {
    const { view, position, current } = this.#remote, seen = this.#seen, contentId = this.#contentId;
    if (!current) return;
    const isVisible = view.last !== undefined, isSameEpoch = position.epoch === seen?.epoch;
    if (isVisible && view !== seen?.view) {
      this.#seen = { view, epoch: position.epoch };
      if (!isSameEpoch || !continues(seen.view, view)) this.#breaks++;
      if (contentId && view.content_id !== contentId) {
        this.#replaced ??= failure("DocumentReplaced", "the document no longer has the content that this provider was editing");
      }
    }
    this.#acknowledged = this.#acknowledged.filter((update) => {
      if (isBefore(position, update.position)) return true;
      if (isVisible ? !hasRow(view, update.row) : !isSameEpoch) this.#breaks++;
      return false;
    });
  }

  async #receive() {
    this.#review();
    const { view, position, current } = this.#remote, breaks = this.#breaks, isCompared = this.#isCompared;
    if (!current || view.last === undefined || this.#replaced) return;
    if (isCompared && (this.#left || view.last <= this.#loaded.last)) return;
    let updates = updatesAfter(view, isCompared ? this.#loaded.last : 0);
    if (updates.some((update) => update.hash)) updates = await this.#download(updates);
    this.#review();
    if (this.#isStopped || breaks !== this.#breaks) return; // the view that caused the break starts another run
    this.#loaded = { epoch: position.epoch, breaks, last: view.last };
    if (!isCompared) {
      for (const sibling of this.#earlier) sibling.#review();
      // Earlier providers deliver their own edits, but the user must see them here.
      updates.push(...this.#earlier.filter((sibling) => !sibling.#replaced).map((sibling) => sibling.#left));
      this.#compare(updates);
    }
    if (this.#doc) applyValid(this.#doc, updates, this.#origin);
  }

  async #download(updates) {
    const downloaded = [];
    for (const update of updates) {
      downloaded.push(update.hash ? new Uint8Array(await (await this.#remote.blob(update)).arrayBuffer()) : update);
    }
    return downloaded;
  }

  /** Queues what only the Y.Doc has: edits made before the first view, for example offline, or lost by a restore. */
  #compare(stored) {
    const isEmpty = this.#doc?.store.clients.size === 0;
    this.#queue = isEmpty ? [] : missingFrom(stored, this.#content);
    this.#acknowledged = [];
    this.#comparedAt = this.#loaded.last;
    this.#sending.start();
  }

  // Sending

  #maySend() {
    this.#review();
    return !this.#isStopped && this.#queue.length > 0 && this.#isCompared && this.#remote.current && this.#remote.view.editable;
  }

  /** One message is in flight at a time. Edits made meanwhile are merged into the next one. */
  async #send() {
    if (this.#sending.error && this.#maySend()) this.#shrinkQueue();
    while (this.#maySend()) await this.#push();
    const { view, current } = this.#remote;
    if (!current || view.editable || !(this.#loaded ? this.#queue.length > 0 : this.#hasEdits && view.last === undefined)) return;
    // An editor may have stored the same updates, as happens after a restore. The task's backoff limits these comparisons.
    if (this.#isCompared && view.last > this.#comparedAt) {
      this.#breaks++;
      queueMicrotask(() => this.#receiving.start());
    }
    throw (this.#readOnly ??= failure("ReadOnly", "the user may not edit the document, so some changes exist only in this copy"));
  }

  /** A file may have been refused for its size. If the user has since deleted some of it, the current difference replaces it. */
  #shrinkQueue() {
    const [refused] = this.#queue;
    if (refused.length <= MESSAGE_BYTES_MAX) return;
    const difference = netEffectOf(this.#queue, this.#content);
    if (difference.length < refused.length) this.#queue = [difference];
  }

  async #push() {
    const remote = this.#remote, update = Y.mergeUpdates(takeBatch(this.#queue));
    const isFile = update.length > MESSAGE_BYTES_MAX, row = isFile ? { size: update.length } : { data: base64Of(update) };
    this.#inFlight++;
    try {
      const send = isFile ? { channel: "push_file", payload: { file: await remote.upload(new Blob([update])) } } : { channel: "push", payload: row };
      const { position } = await remote.client.submit(remote, { write: { send } }); // `remote.send` omits the position
      this.#acknowledged.push({ position, row });
    } catch (error) {
      this.#queue.unshift(update); // it may have been stored, but applying an update twice is harmless
      throw error;
    } finally {
      this.#inFlight--;
    }
    this.#advance();
  }
}
