// The worker that runs in Node.js: the compactor, which merges a note's edits with Yjs.

export { compactor } from "moot-client/yjs/worker";
