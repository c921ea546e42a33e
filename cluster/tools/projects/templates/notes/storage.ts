// A copy of each note that the user edits, with its text in IndexedDB and an unsaved title in localStorage. It keeps edits that
// were not saved when the tab closed, and the page sends them at the next visit.

import { clearDocument, IndexeddbPersistence } from "y-indexeddb";
import type { Doc } from "yjs";

import { client, type NoteDocument, SPACE } from "./client";

const ACCESS_LOST = ["UNKNOWN_DOCUMENT", "DOCUMENT_DELETED", "PERMISSION_DENIED"];

/** Deletes the copies whose name begins with `prefix`, but not with `except`. */
async function deleteCopies(prefix: string, except?: string) {
  const isDoomed = (name: string) => name.startsWith(prefix) && !(except && name.startsWith(except));
  for (const name of Object.keys(localStorage)) if (isDoomed(name)) localStorage.removeItem(name);
  for (const { name = "" } of await indexedDB.databases()) if (isDoomed(name)) void clearDocument(name);
}

const userPrefix = () => `${SPACE} ${encodeURIComponent(client.principal)} `;
const notePrefix = (note: NoteDocument) => `${userPrefix()}${note.key} `;

/** Names the copy of a note that the user may edit. The time of creation keeps it out of a later note with the same key. */
export const copyName = (note: NoteDocument) => (!note.error && note.view?.editable ? notePrefix(note) + note.view.created : undefined);

/** Deletes the copies of this browser's previous users, once the cluster has identified the current one. */
export function deleteCopiesOfOthers() {
  let user = "";
  client.subscribe(() => {
    if (client.principal === user) return;
    user = client.principal;
    if (user) void deleteCopies(`${SPACE} `, userPrefix());
  });
}

/** Keeps a copy of a note while the user may edit it. Only the cluster's word deletes it, never a lost connection. */
export function keepCopy(note: NoteDocument, doc: Doc) {
  let copy: IndexeddbPersistence | undefined;
  note.subscribe((view) => {
    if (note.error ? !ACCESS_LOST.includes(note.error.reason) : !view) return;
    const name = copyName(note);
    if (copy && copy.name === name) return;
    void copy?.destroy();
    void deleteCopies(notePrefix(note), name);
    copy = name ? new IndexeddbPersistence(name, doc) : undefined;
    copy?.once("synced", ({ db, destroy }: IndexeddbPersistence) => db?.addEventListener("versionchange", destroy)); // another tab deletes it
  });
}
