// One generated session: three editors share a note, and events come between their edits. These are the invariants:
//
// - The note has every edit that was reported as saved, or that a destroyed MootProvider held, unless a restore undid it.
// - Once all editors are connected and may edit, the note has every edit that they have.
// - The note and those editors then have the content of a plain Y.Doc that received the note's edits.
// - With a MootProvider, receiving an update never causes an edit.
// - A long log that doubles is compacted.
// - A provider that syncs through a new watch has every edit that was saved before it was created.
// - An edit without permission is not stored, and a user who is locked out sees an error.
// - A socket that has synced closes only with a code that allows a retry.
// - A client frees the handle of a note that it has left.

import assert from "node:assert/strict";
import { bool, create, int32, oneOf, real53, uint32 } from "lib0/prng";
import * as Y from "yjs";
import { MootEditor, StockEditor } from "./editors.mjs";
import { cursor, edit, PLAIN, UNUSUAL } from "./edits.mjs";
import { difference, docOf, Oracle } from "./oracle.mjs";
import { nextCollection, untilNo } from "./site.mjs";

const STEPS = 30;
/** The weights of the steps. A session has the basic ones and a random share of the events, so that one fault does not mask another. */
const BASICS = { type: 36, check: 3 };
const EVENTS = { undo: 4, point: 6, paste: 4, compact: 4, disconnect: 6, reopen: 8, leave: 8, expire: 3, revoke: 4, restore: 3, fork: 2, kill: 1 };
const KIB = 1024;

const logBytes = ({ updates }) => Object.values(updates).reduce((sum, { data, file }) => sum + 128 + data.length + (file?.size ?? 0), 0);
/** The size of a log at which a note asks for a compaction. */
const threshold = ({ snapshot }) => Math.min(Math.max(snapshot?.size ?? 0, 64 * KIB), 256 * KIB);

/**
 * owed: the edits that the note must have, or get without further action by a user.
 * saved: those of them that were reported as saved.
 * checked: the edits that the note had at the last check.
 * moments: `{ position, checked, isLong }` for each view, to which a restore or fork can return.
 * isRewound: whether editors may still be sending what a restore undid.
 */
export class Session {
  steps = [];
  oracle = new Oracle();
  owed = new Set();
  saved = new Set();
  checked = new Set();
  moments = [];
  isRewound = false;
  #notes = 0;
  #files = new Map();
  #failure = new Promise((_, reject) => (this.fail = (message) => reject(new assert.AssertionError({ message }))));

  constructor(site, space, seed) {
    Object.assign(this, { site, space, seed, random: create(1 + (seed % 2 ** 31)) }); // with the seed 0, lib0 yields only zeros
    this.palette = oneOf(this.random, [PLAIN, UNUSUAL]);
    const kinds = [MootEditor, oneOf(this.random, [MootEditor, StockEditor]), oneOf(this.random, [MootEditor, StockEditor])];
    this.editors = kinds.map((Kind, number) => new Kind(this, `${Kind === MootEditor ? "moot" : "stock"}${number}`));
  }

  run() {
    return Promise.race([this.#run(), this.#failure]);
  }

  async #run() {
    const share = oneOf(this.random, [0.25, 0.5, 0.9]);
    const weights = [...Object.entries(BASICS), ...Object.entries(EVENTS).filter(() => real53(this.random) < share)];
    const names = weights.flatMap(([name, weight]) => Array(weight).fill(name));
    const step = (name) => [name, oneOf(this.random, this.editors), uint32(this.random, 1, 2 ** 31)];
    const plan = [...Array.from({ length: STEPS }, () => step(oneOf(this.random, names))), step("check")];
    await this.#begin();
    for (const [name, editor, seed] of plan) {
      assert.ok(!this.isOver);
      this.random = create(seed); // how many numbers a step draws depends on timing, which must not change the later steps
      this.steps.push(`${this.steps.length + 1}. ${editor.name}: ${name}`);
      if (!editor.provider) await this.#open(editor);
      await this[name](editor);
    }
    for (const editor of this.editors) editor.close();
    await untilNo(async () => {
      await nextCollection();
      const keeper = this.editors.find(({ handle }) => handle?.deref());
      return keeper && `the client of ${keeper.name} keeps the handle of a note that it has left`;
    });
  }

  async #begin() {
    [this.auditor] = await Promise.all([this.site.clientOf("auditor@acme"), ...this.editors.map((editor) => editor.logIn())]);
    const note = this.#newName();
    await this.auditor.document(note).create();
    await this.#follow(note);
    for (const editor of this.editors) await this.#open(editor);
  }

  end() {
    this.isOver = true;
    for (const editor of this.editors) editor.end();
    this.auditor?.close();
  }

  // What editors call

  nextClientId() {
    return uint32(this.random, 1, 2 ** 32 - 1);
  }

  reportSaved(edits) {
    for (const each of edits) for (const set of [this.saved, this.owed]) set.add(each);
  }

  // The steps

  /** A burst of edits. Sometimes the user then waits for "saved", which must be true at once. */
  async type(editor) {
    for (let count = int32(this.random, 1, 5); count > 0; count--) editor.change((doc) => edit(this.random, doc, this.palette));
    if (!bool(this.random) || !editor.acknowledges || editor.isOffline || editor.revocation) return;
    this.#note("and wait until it is saved");
    await untilNo(() => editor.obstacle);
    if (this.isRewound) return;
    const saved = [...this.saved], lack = this.oracle.lack(await this.#read(), saved);
    assert.ok(!lack, `the note lacks ${lack}, which was reported as saved`);
  }

  undo(editor) {
    editor.history[oneOf(this.random, ["undo", "undo", "redo"])]();
  }

  point(editor) {
    const padding = oneOf(this.random, [0, 3 * KIB, 9 * KIB, 100 * KIB]);
    this.#note(`with a cursor of ${padding} bytes`);
    editor.provider.awareness.setLocalState(cursor(this.random, editor.doc, padding));
  }

  /** Pastes so much that a compaction often overlaps the next steps. The larger sizes travel as a file, and as a file in chunks. */
  paste(editor, size = oneOf(this.random, [70, 70, 70, 140, 270]) * KIB) {
    this.#note(`${size} bytes`);
    editor.change((doc) => doc.getMap("paste").set("content", String(uint32(this.random, 0, 2 ** 31)).padEnd(size, "x")));
  }

  /** Doubles the log, and waits for the compaction. */
  async compact(editor) {
    // The Python compactor finds no `yjs` package here, so it leaves in the log what pycrdt cannot reproduce.
    if (this.space === "python" && this.palette !== PLAIN) return this.paste(editor);
    await this.check(editor);
    const { view } = this.remote;
    for (let wanted = Math.max(logBytes(view), threshold(view)); wanted > 0; wanted -= 256 * KIB) {
      this.paste(editor, Math.min(wanted, 256 * KIB));
      await this.check(editor);
    }
    await untilNo(() => this.remote.view.through <= view.through && "the log has doubled, but is not compacted");
    await this.check(editor);
  }

  disconnect(editor) {
    editor.isOffline = bool(this.random);
    this.#note(editor.isOffline ? "and stay offline" : "and reconnect");
    editor.cut();
  }

  /** Calls `destroy()` right after an edit. The note stays closed until the editor's next step. */
  async leave(editor) {
    if (editor.revocation || this.isRewound) await this.check(editor);
    if (editor.acknowledges && !editor.provider.synced) await this.#online(editor);
    for (const letter of "bye") editor.change((doc) => doc.getText("text").insert(0, letter));
    for (const each of editor.entered) this.owed.add(each);
    if (!editor.acknowledges) await this.#delivered(); // y-websocket promises nothing about a destroyed provider
    editor.close();
  }

  async reopen(editor) {
    await this.leave(editor);
    await this.#open(editor);
  }

  async expire(editor) {
    if (editor.revocation) await this.#readmit(editor);
    await this.#online(editor);
    const hasEnded = editor.reconnectWith(await this.site.tokenOf(editor.principal, 1500));
    await untilNo(() => !hasEnded() && `the connection of ${editor.name} outlives its token`);
  }

  /** Makes the user a reader, shuts the gate, or revokes the user's tokens. It lasts until the next check. */
  async revoke(editor) {
    if (editor.revocation) return this.#readmit(editor);
    const kind = oneOf(this.random, ["reader", "stranger", "tokens"]);
    this.#note(kind);
    await this.#delivered();
    if (kind === "tokens") await this.site.post("revoke", { principal: editor.principal });
    else await this.remote.send("restrict", { user: editor.principal, role: kind });
    if (kind !== "reader") {
      editor.isOffline = false;
      await untilNo(() => !editor.showsError && `${editor.name} is locked out, but shows no error`);
    }
    editor.revocation = { kind, clock: Y.getState(editor.doc.store, editor.doc.clientID) };
  }

  /** Returns the note to an earlier moment. Editors that have later edits send them again. */
  async restore(editor) {
    const isUnattended = int32(this.random, 0, 3) === 0;
    if (isUnattended || this.isRewound || this.moments.length === 0 || this.editors.some((each) => each.revocation)) await this.check(editor);
    await this.#delivered();
    if (isUnattended) this.#closeAll();
    const position = this.#rewind();
    this.isRewound = true;
    const done = await this.site.moot(() => `doc repair ${this.name} --back-to ${position.epoch}.${position.index} --without-alarms --reason test`);
    await untilNo(() => {
      const { epoch, index } = this.remote.position;
      return (epoch - done.position.epoch || index - done.position.index) < 0 && "a watch does not show the restore";
    });
    // Until the command ended, editors could report edits as saved that it then undid.
    this.saved = new Set(this.checked);
    this.owed = new Set(this.checked);
  }

  /** Continues the session in a copy of the note from an earlier moment. */
  async fork(editor) {
    await this.check(editor);
    this.#closeAll();
    const { epoch, index } = this.#rewind();
    const { to } = await this.site.moot(() => `doc fork ${this.name} --epoch ${epoch} --at ${index} --without-alarms --to ${this.#newName()}`);
    this.saved = new Set(this.checked);
    this.owed = new Set(this.checked);
    this.isRewound = true;
    await this.#follow(to);
  }

  async kill(editor) {
    const killed = this.site.post("kill", { space: this.space, key: this.remote.key });
    editor.change((doc) => edit(this.random, doc, this.palette));
    await killed;
  }

  /** Ends all disturbances, makes an edit, and waits until the note and the open editors agree with the oracle. */
  async check(editor) {
    for (const each of this.editors) if (each.revocation) await this.#readmit(each);
    editor.change((doc) => doc.getText("text").insert(0, "."));
    const open = this.editors.filter(({ provider }) => provider);
    for (const each of this.editors) each.isOffline = false;
    await untilNo(async () => {
      const waiting = open.find(({ obstacle }) => obstacle);
      if (waiting) return waiting.obstacle;
      const { view, position } = this.remote, stored = await this.#load(view);
      if (!stored) return "the note's files cannot be read";
      const edits = this.oracle.editsIn(stored), disagreement = this.#disagreement(stored, edits, open);
      if (disagreement) return disagreement;
      this.checked = edits;
      this.moments.push({ position, checked: edits });
    }, 50);
    this.isRewound = false;
  }

  // Parts of steps

  /** Compares the stored content, which has these edits, and the open editors with the oracle. The cheap comparisons come first. */
  #disagreement(stored, edits, open) {
    const { oracle } = this, copies = [{ name: "the note", doc: stored }, ...open];
    const lost = oracle.lack(stored, this.saved);
    if (lost) return `the note lacks ${lost}, which was reported as saved`;
    const wanted = [...this.owed, ...edits, ...open.flatMap(({ doc }) => [...oracle.editsIn(doc)])];
    for (const { name, doc } of copies) {
      const lack = oracle.lack(doc, wanted);
      if (lack) return `${name} lacks ${lack}`;
    }
    const expected = oracle.contentWith(edits);
    for (const { name, doc } of copies) {
      const found = difference(doc, expected);
      if (found) return `${name} ${found}`;
    }
  }

  #note(detail) {
    this.steps.push(`${this.steps.pop()}, ${detail}`);
  }

  #newName() {
    return `${this.space}/${this.seed}-${++this.#notes}`;
  }

  /** Makes this note the subject of the session. */
  async #follow(name) {
    this.unfollow?.();
    const remote = this.auditor.document(name);
    Object.assign(this, { name, remote, moments: [] });
    this.unfollow = remote.subscribe((view) => {
      if (!view?.last || this.isRewound || Object.keys(view.restricted).length > 0) return;
      this.moments.push({ position: remote.position, checked: this.checked, isLong: logBytes(view) >= threshold(view) });
    });
    await untilNo(() => !remote.view && "a watch shows no view");
  }

  /** Chooses an earlier moment, often one at which a compaction was due, and returns its position. */
  #rewind() {
    const due = this.moments.filter(({ isLong }) => isLong), moment = oneOf(this.random, due.length > 0 && bool(this.random) ? due : this.moments);
    this.#note(`at ${moment.position.epoch}.${moment.position.index}${moment.isLong ? " with a long log" : ""}`);
    this.moments.length = this.moments.indexOf(moment) + 1;
    this.checked = moment.checked;
    return moment.position;
  }

  #closeAll() {
    this.#note("with all editors closed");
    for (const editor of this.editors) editor.close();
  }

  /** Opens the note. Sometimes the user waits for its content before editing. */
  async #open(editor) {
    const keepsCopy = bool(this.random), waits = bool(this.random);
    if (this.steps.length > 0) this.#note(`opening ${keepsCopy ? "with its copy" : "empty"}`);
    if (!waits) return editor.open(this.name, keepsCopy);
    editor.isOffline = false;
    await untilNo(() => !editor.isIdle && `${editor.name} still watches a note that it has left`);
    const saved = this.isRewound ? [] : [...this.saved, ...this.checked];
    editor.open(this.name, keepsCopy);
    editor.provider.on("synced", () => {
      const lack = this.oracle.lack(editor.doc, saved.splice(0));
      if (lack) this.fail(`${editor.name} is synced, but lacks ${lack}, which was saved before it opened the note`);
    });
    await this.#online(editor);
  }

  async #online(editor) {
    editor.isOffline = false;
    await untilNo(() => !editor.provider.synced && editor.obstacle);
  }

  /** Ends a revocation. A user who was locked out reloads the page. */
  async #readmit(editor) {
    const { kind, clock } = editor.revocation;
    assert.ok(Y.getState((await this.#read()).store, editor.doc.clientID) <= clock, `the note has an edit that ${editor.name} made without permission`);
    editor.revocation = undefined;
    await this.remote.send("readmit", { user: editor.principal });
    if (kind === "reader") return;
    editor.close();
    if (kind === "tokens") await editor.logIn();
    editor.open(this.name, true);
  }

  /** Waits until the note has what it is owed. */
  async #delivered() {
    for (const editor of this.editors) editor.isOffline = false;
    await untilNo(async () => {
      const lack = this.oracle.lack(await this.#read(), this.owed);
      return lack && `the note lacks ${lack}`;
    }, 50);
  }

  /** The stored content, as plain Yjs reads it. */
  async #read() {
    let stored;
    await untilNo(async () => !(stored = await this.#load(await this.remote.read())) && "the note's files cannot be read");
    return stored;
  }

  /** The content of a view, or undefined if a compaction has removed one of its files. */
  async #load({ snapshot, updates }) {
    const bytesOf = async ({ file, data }) => (file ? await this.#download(file) : new Uint8Array(Buffer.from(data, "base64")));
    try {
      return docOf(await Promise.all([...(snapshot ? [{ file: snapshot }] : []), ...Object.values(updates)].map(bytesOf)));
    } catch (error) {
      if (error.reason !== "UNKNOWN_BLOB") throw error;
    }
  }

  async #download(file) {
    if (!this.#files.has(file.hash)) this.#files.set(file.hash, new Uint8Array(await (await this.remote.blob(file)).arrayBuffer()));
    return this.#files.get(file.hash);
  }
}
