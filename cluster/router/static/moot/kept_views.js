// A cache of the last known views of documents, for offline use. A page that can reach the cluster never shows cached views.

import { warn } from "./refused.js";

const SAVE_MS = 1000; // so long after a change views are saved, with all changes until then

/** What a client follows: documents, and queries, which are followed like documents without a key. */
const followedBy = (client) => client.documents.values().map((each) => each.followed ?? each);

const nameOf = ({ space, key, query }) => (query ? `${space} ${query}` : `${space}/${key}`);
const idOf = (owner, document, wanted) => [owner, nameOf(document), JSON.stringify(wanted) ?? ""];

/** Whether a stored view has a member that the current view lacks, other than one that its own arguments requested. */
function showsMore({ id, view }, current) {
  const wanted = JSON.parse(id.at(-1) || "{}");
  return Object.keys(JSON.parse(view)).some((name) => !Object.hasOwn(current, name) && !wanted?.[name]);
}

export class KeptViews {
  constructor(client, disk) {
    this.client = client;
    this.disk = disk;
    this.unsaved = new Map(); // documents, with the ids of their views
  }

  // What the session tells

  /** The arguments of a new view may be older than those of the document. */
  changed({ watch, delta }, owner) {
    const { client, unsaved } = this;
    const wanted = client.session.watches.get(watch)?.arguments;
    const version = delta.arguments ?? 0;
    const document = client.watches.get(watch);
    if (delta.view && owner && document && !document.query) {
      // Access to a field may have ended, which also outdates the views that were stored for other arguments.
      this.disk.dropViewsIf((kept) => showsMore(kept, delta.view), owner, nameOf(document)).catch(() => {});
    }
    if (!wanted?.has(version)) return;
    if (!unsaved.size) setTimeout(() => this.save(), SAVE_MS);
    unsaved.set(document, idOf(owner, document, wanted.get(version)));
  }

  /** The cluster does not show this document any more. */
  ended({ watch }, owner) {
    const document = this.client.watches.get(watch);
    this.unsaved.delete(document);
    if (owner) this.disk.dropViews(owner, nameOf(document)).catch(() => {}); // the page keeps nothing any more
  }

  async save() {
    const views = [...this.unsaved].filter(([document]) => document.base).map(([{ base, position }, id]) => {
      const view = JSON.stringify(base);
      return { id, at: Date.now(), size: view.length, view, position };
    });
    this.unsaved.clear();
    if (views.length && this.client.kept) await this.disk.saveViews(views).catch((error) => warn("cannot store views for offline use", error));
  }

  // What the page shows

  /** Shows documents that have no current view as this owner has seen them last. isWanted: whether there is still nobody who answers. */
  async show(owner, isWanted) {
    for (const [watch, document] of this.client.watches) {
      if (document.current) continue;
      const kept = await this.disk.find("views", idOf(owner, document, document.arguments)).catch(() => {});
      if (kept && isWanted() && document.watch === watch && !document.current) {
        // The view of an earlier watch is at least as new as the stored one.
        document.take({ watch, delta: { view: document.base ?? JSON.parse(kept.view), position: document.position ?? kept.position } });
      }
    }
  }

  /** Takes away what all documents show, until their views have come anew. */
  empty() {
    this.unsaved.clear();
    for (const document of followedBy(this.client)) {
      document.base = document.position = undefined;
      document.current = false;
      document.held = [];
      for (const text of document.texts) {
        const change = { at: 0, remove: text.text?.length ?? 0, insert: "" };
        text.local = undefined;
        for (const listener of [...text.bound, ...text.listeners]) listener([change]);
      }
      document.redraw();
    }
    this.client.step({ type: "moved" });
  }
}
