// Type declarations for vite.js.

import type { Plugin } from "vite";

export interface Options {
  /** The document's project directory or source file. Default: the project in the current directory. */
  source?: string;
  /** The file to which the document's generated types are written. Default: "web/document.ts". */
  types?: string;
}

export default function moot(options?: Options): Plugin;
