// Type declarations for vite.js.

import type { Plugin } from "vite";

/** The options of the plugin. */
export interface Options {
  /** The document's project directory or source file. Default: the project in the current directory. */
  source?: string;
  /** The file to which the document's generated types are written, or false for none. Default: "web/document.ts". */
  types?: string | false;
  /** Whether the page is served at `/` of a host name (`moot deploy --host`) instead of at /SPACE/KEY/. Default: false. */
  atRoot?: boolean;
}

/** The default export: a plugin that runs `moot dev` together with Vite. */
export default function moot(options?: Options): Plugin;
