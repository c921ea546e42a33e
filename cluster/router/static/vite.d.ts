// Type declarations for vite.js.

import type { Plugin } from "vite";

export interface Options {
  /** The document's project directory or source file. Default: the project in the current directory. */
  source?: string;
  /** The file to which the document's generated types are written, or false for none. Default: "web/document.ts". */
  types?: string | false;
  /** Whether the page is served at `/` of a host name (`moot deploy --host`) instead of at /SPACE/KEY/. Default: false. */
  atRoot?: boolean;
}

export default function moot(options?: Options): Plugin;
