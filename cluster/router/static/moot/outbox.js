// The persistent queue of a page's unacknowledged writes, from which the next page resumes. It observes each step of session.js
// and returns the changes to store. It performs no I/O.
//
// Invariant: a stored write without a sequence number has never been sent. A write that may have executed is therefore never
// resent under a different number.

/**
 * The stored records of one page's pending writes. A record is {id: [outbox, place], space, key, write, epoch}, and gains
 * {session, sequence, cluster} when the write is sent.
 */
export class Outbox {
  /** name: no other page ever has the same. */
  constructor(session, name) {
    this.session = session;
    this.name = name;
    this.first = 0;
    this.records = new Map(); // by ticket
    for (const { waiting } of session.documents.values()) for (const { intent } of waiting) this.add(intent);
  }

  add({ ticket, space, key, write, epoch }) {
    const record = { id: [this.name, ticket], space, key, write, epoch };
    this.records.set(ticket, record);
    return record;
  }

  /** Takes a step of the session, to the records that are to be put and dropped. isLate: the disk has some of them already, without
   * the numbers that they have now. Then the frames must wait for it. */
  step({ type, intents = [] }, { frames, happened }, cluster) {
    const put = new Set();
    const drop = [];
    let isLate = false;
    if (type === "submitted") for (const intent of intents) if (intent.write) put.add(this.add(intent));
    for (const { id, sequence } of frames.flatMap(({ operations }) => operations)) {
      if (!sequence || this.hasNumber(this.session.inFlight.get(id))) continue;
      // The document may have given new numbers to all, and the next page has to see all of them or none.
      for (const { intent, sequence, document } of this.session.inFlight.get(id).document.sent) {
        const record = this.records.get(intent.ticket);
        isLate ||= !put.has(record);
        put.add(Object.assign(record, { session: document.session, sequence, cluster }));
      }
    }
    for (const { type: news, ticket } of happened) {
      const record = news === "answered" && this.records.get(ticket);
      if (!record) continue;
      this.records.delete(ticket);
      if (!put.delete(record)) drop.push(record);
    }
    return { put: [...put], drop, isLate };
  }

  hasNumber({ intent, sequence, document }) {
    const record = this.records.get(intent.ticket);
    return record.sequence === sequence && record.session === document.session;
  }

  /** The records of a closed page as they are here, before those of this page. */
  renamed(records) {
    this.first -= records.length;
    return records.map((record, place) => ({ ...record, id: [this.name, this.first + place] }));
  }

  /** What the session takes to go on with the writes of these tickets. */
  restored(tickets) {
    const events = new Map();
    for (const ticket of tickets) {
      const { space, key, write, epoch, session, sequence } = this.records.get(ticket);
      const name = JSON.stringify([session, space, key]);
      if (!events.has(name)) events.set(name, { type: "restored", space, key, session, sent: [], waiting: [] });
      events.get(name)[session ? "sent" : "waiting"].push({ ticket, space, key, write, epoch, sequence });
    }
    for (const { sent } of events.values()) sent.sort((one, other) => one.sequence - other.sequence);
    return [...events.values()];
  }
}
