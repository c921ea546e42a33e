// Live queries: subscriptions to an aggregate over a space, or to a page of one of its indexes.

import { LiveDocument } from "./document.js";

/** A subscription to a query. The cluster serves it as a document without a key, whose view arguments specify the page. */
export class LiveQuery {
  constructor(client, space, name, page) {
    this.followed = new LiveDocument(client, `${space}/`, page);
    this.followed.query = name.replace("/", ".");
    this.followed.owner = this; // whatever keeps the subscription alive must also keep this handle
  }

  /** The rows of an index or the measures of an aggregate, or undefined until they arrive. Unchanged rows keep their identity. */
  get rows() {
    return this.followed.view?.rows ?? this.followed.view?.value;
  }

  /** The cursor to pass to `more` as `after` for the next page. Empty on the last page. */
  get next() {
    return this.followed.view?.next;
  }

  /** False while rows may be missing or outdated, as during the upgrades after a deployment. Undefined until rows arrive. */
  get complete() {
    return this.followed.view?.complete;
  }

  /** The number of documents omitted because their export failed or is too large. At most 1 if `of` hides the number. */
  get leftOut() {
    return this.followed.view?.left_out;
  }

  /** The error that ended the subscription. */
  get error() {
    return this.followed.error;
  }

  /** Calls the listener with the rows, immediately and after each change. Returns a function that unsubscribes. */
  subscribe = (listener) => this.followed.subscribe(() => listener(this.rows));

  /** Like `subscribe`, but does not call the listener until the rows have arrived. */
  watch = (listener) => this.subscribe((rows) => rows && listener(rows));

  /** Switches to another page, such as a longer one. The current rows remain until the new ones arrive. */
  more = (page) => this.followed.show({ ...this.followed.arguments, ...page });
}
