// Type declarations for "moot-client/yjs/backend": reads, edits and restores a Yjs document from Node.js, without watching it.

import type { Doc } from "yjs";
import type { LiveDocument } from "../moot.js";

type Handle = LiveDocument<any, any, any, any>;

/**
 * Resolves to a copy of the content. Rejects with PERMISSION_DENIED if the principal may not see it.
 * @param options With `gc: false`, the copy has the deleted content that the document still stores, for `Y.snapshot`.
 */
export function load(document: Handle, options?: { gc?: boolean }): Promise<Doc>;

/** Resolves to the plain text of the Y.Text or Y.XmlFragment with this name, by default "default". Each block becomes a line. */
export function readText(document: Handle, name?: string): Promise<string>;

/**
 * Calls `change` with a copy of the content, commits its changes as one update unless it throws, and resolves to its result.
 * Rejects with POSITION_REWOUND, and changes nothing, if an operator has restored the document meanwhile.
 */
export function edit<T>(document: Handle, change: (doc: Doc) => T | PromiseLike<T>): Promise<T>;

/**
 * Commits an update that reverts the content. Connected editors receive it like any other edit.
 * @param version An earlier result of `Y.encodeStateAsUpdate` for this document.
 */
export function restore(document: Handle, version: Uint8Array): Promise<void>;
