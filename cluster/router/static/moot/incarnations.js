// Tracks which incarnation of each document the page has seen. Writes are pinned to it by its epoch, so the cluster refuses them
// if the document has since been deleted, even if another one now has the same key.

const GONE = ["DOCUMENT_DELETED", "UNKNOWN_DOCUMENT"]; // a secure cluster does not distinguish them

/** What the page knows about the document with one key. All handles to that key share it. */
export class Incarnation {
  epoch = 0; // 0 if the page knows of no document
  deletions = 0; // the page's own pending ones

  /** The epoch to which a new write is pinned, if any. Writes that follow the page's own deletion are for the next document. */
  get pin() {
    return (!this.deletions && this.epoch) || undefined;
  }

  saw(position) {
    this.epoch = Math.max(this.epoch, position?.epoch ?? 0);
  }

  /** Forgets the document if this error tells the page that it is gone. epoch: the one that the error refers to. */
  failed({ reason }, epoch = this.epoch) {
    if (epoch === this.epoch && GONE.includes(reason)) this.epoch = 0;
  }

  /**
   * Pins an operation, unless it already has an epoch. Returns a function to call with its outcome.
   *
   * isWatched: whether a watch keeps the page's knowledge current. Otherwise that knowledge may be arbitrarily old, so the pin is
   * lazy: it applies only if the operation has to wait for a connection.
   */
  track(intent, isWatched) {
    const { read, write } = intent;
    if (!read && !write?.create && !("epoch" in intent)) Object.assign(intent, { epoch: this.pin, isLazy: !isWatched });
    if (write?.delete) this.deletions++;
    return (position, error) => {
      if (write?.delete) this.deletions--;
      if (error) isWatched || this.failed(error, intent.epoch); // a watch reports the deletion or the new document itself
      else if (!write?.delete) this.saw(position);
      else if (this.epoch <= position?.epoch) this.epoch = 0;
    };
  }
}
