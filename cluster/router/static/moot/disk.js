// Browser storage for offline.js: an IndexedDB database that the pages of a site share, and one Web Lock per open page.
//
// The database has three stores. `people` maps the name under which a page connects to its authenticated principal, `views` holds
// the last known views, and `writes` holds the records of outbox.js.

import { warn } from "./refused.js";

const NAME = "moot";
const VERSION = 1;
const STORES = ["people", "views", "writes"];
const LATE_MS = 3000; // no page waits longer for a database that hangs
const VIEWS_BYTES_MAX = 10 * 1024 * 1024; // service_worker.js has 40 MB more, for pages and their files

const answerTo = (request) => new Promise((resolve, reject) => {
  request.onsuccess = () => resolve(request.result);
  request.onerror = () => reject(request.error);
});
const late = () => new Promise((resolve) => setTimeout(resolve, LATE_MS));
/** All ids that begin so. */
const below = (...begin) => IDBKeyRange.bound(begin, [...begin, []]);
const lockOf = (outbox) => `${NAME} ${outbox}`;

export class Disk {
  /** ended: called before everything is deleted, or a newer client changes the format. It can make its last changes. */
  static async open(ended) {
    if (!navigator.locks) throw new Error("offline storage requires a page that is served over HTTPS or from localhost");
    const asked = indexedDB.open(NAME, VERSION);
    asked.onupgradeneeded = () => {
      const [, views, writes] = STORES.map((store) => asked.result.createObjectStore(store, { keyPath: "id" }));
      views.createIndex("age", ["at", "size"]);
      writes.createIndex("owner", "owner");
    };
    const opened = answerTo(asked);
    const database = await Promise.race([opened, late()]);
    if (!database) {
      opened.then((each) => each.close(), () => {});
      throw new Error("the browser's database did not respond");
    }
    database.onclose = ended;
    database.onversionchange = () => {
      ended();
      database.close();
    };
    return new Disk(database);
  }

  constructor(database) {
    this.database = database;
    this.awaited = new Set(); // outboxes of pages that are open
  }

  close() {
    this.database.close();
  }

  async find(store, id) {
    return answerTo(this.database.transaction(store).objectStore(store).get(id));
  }

  /** Runs `act` on the stores in one transaction, and returns its result after the commit. Leaving the page may abort the
   * transaction, so it commits at once unless `act` returns a promise. isStrict: the commit also survives a power failure. */
  async change(act, isStrict = false) {
    const transaction = this.database.transaction(STORES, "readwrite", { durability: isStrict ? "strict" : "relaxed" });
    const done = new Promise((resolve, reject) => {
      transaction.oncomplete = resolve;
      transaction.onabort = () => reject(transaction.error);
    });
    const stores = Object.fromEntries(STORES.map((store) => [store, transaction.objectStore(store)]));
    const acted = act(stores);
    if (!(acted instanceof Promise)) transaction.commit();
    return (await Promise.all([acted, done]))[0];
  }

  /** stale: an owner whose views go. */
  savePerson(person, stale) {
    return this.change(({ people, views }) => {
      people.put(person);
      if (stale) views.delete(below(stale));
    });
  }

  /** Keeps views, and drops those that were seen longest ago if there are too many. */
  async saveViews(kept) {
    await this.change(({ views }) => kept.forEach((view) => views.put(view)));
    await this.change(async ({ views }) => {
      let size = 0;
      const newest = views.index("age").openKeyCursor(null, "prev");
      for (let cursor; (cursor = await answerTo(newest)); cursor.continue()) {
        size += cursor.key[1];
        if (size > VIEWS_BYTES_MAX) views.delete(cursor.primaryKey);
      }
    });
  }

  /** of: the owner, and the document if it is not for all. */
  dropViews(...of) {
    return this.change(({ views }) => views.delete(below(...of)));
  }

  /** Like `dropViews`, for the views that pass a test. */
  dropViewsIf(isOutdated, ...of) {
    return this.change(async ({ views }) => {
      for (const kept of await answerTo(views.getAll(below(...of)))) if (isOutdated(kept)) views.delete(kept.id);
    });
  }

  /** As `Outbox.step` tells. */
  saveWrites({ put, drop, isLate }) {
    return this.change(({ writes }) => {
      for (const record of put) writes.put(record);
      for (const { id } of drop) writes.delete(id);
    }, isLate);
  }

  /** Says that the page of this outbox is open, until `signal`. */
  hold(outbox, signal) {
    return new Promise((resolve, reject) => {
      const over = new Promise((end) => signal.addEventListener("abort", end));
      const held = () => (resolve(), over);
      navigator.locks.request(lockOf(outbox), held).catch(reject);
    });
  }

  /** Moves what closed pages have left of this owner to another outbox. For pages that are open it returns before. renamed: gives the
   * records their new ids. take: gets them when they have moved. */
  async adopt(owner, own, { renamed, take, signal }) {
    const move = async (outbox) => {
      const moved = await this.change(async ({ writes }) => {
        const left = (await answerTo(writes.getAll(below(outbox)))).filter((record) => record.owner === owner);
        const records = renamed(left);
        for (const { id } of left) writes.delete(id);
        for (const record of records) writes.put(record);
        return records;
      });
      this.awaited.delete(outbox);
      take(moved);
      return true;
    };
    const ids = await answerTo(this.database.transaction("writes").objectStore("writes").index("owner").getAllKeys(owner));
    for (const outbox of new Set(ids.map(([outbox]) => outbox))) {
      if (outbox === own || this.awaited.has(outbox)) continue;
      const isClosed = await navigator.locks.request(lockOf(outbox), { ifAvailable: true }, (lock) => lock && move(outbox));
      if (isClosed) continue;
      this.awaited.add(outbox);
      const failed = (error) => signal.aborted || warn("cannot restore the messages of a closed page", error);
      navigator.locks.request(lockOf(outbox), { signal }, () => move(outbox)).catch(failed);
    }
  }
}

/** Deletes everything. Pages that are open keep nothing from now on; one that does not react has an empty database. */
export async function erase() {
  const disk = await Disk.open(() => {});
  await disk.change((stores) => STORES.forEach((store) => stores[store].clear()));
  disk.close();
  await Promise.race([answerTo(indexedDB.deleteDatabase(NAME)), late()]);
}
