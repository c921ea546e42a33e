// The state and handlers with which a TypeScript document stores a Yjs document. It is the equivalent of ../ydocument.py, which
// explains the design. document.d.ts documents the exports. Imports are relative to this file's place in the npm package.

import { anyone, blob, bool, days, int, maybe, minutes, principal, record, refusal, str, table } from "../document/document.js";

const ROW_BYTES = 128;
const INLINE_FILE_BYTES_MAX = 256 * 1024;
const COMPACT_BYTES_MIN = 64 * 1024;
const COMPACT_BYTES_MAX = 256 * 1024;
const LOG_BYTES_MAX = 4 * 1024 * 1024;
const TRIM_ROWS_MAX = 1000;
const ASK_TIMEOUT_MS = days(1);
const RETRY_DELAY_MS = minutes(1);

const YUpdate = record("YUpdate", { number: int, data: str, file: maybe(blob) });
const YAwareness = record("YAwareness", { client: int, clock: int, state: str });

const storedBytes = ({ data, file }) => ROW_BYTES + data.length + Math.min(file?.size ?? 0, INLINE_FILE_BYTES_MAX);

export const yjsState = {
  snapshot: maybe(blob),
  through: int.default(0),
  last: int.default(0),
  updates: table(YUpdate, "number"),
  content_id: str.default(""),
  editable: bool.default(true),
  log_bytes: int.default(0),
  compacting: int.default(0),
  compactor: principal.default("compactor@service"), // a field, because a policy cannot read the options of `yjsParts`
};

export const isCompactor = (doc, who) => who === doc.compactor;

export function yjsVisible({ mayEdit, mayRead = anyone }) {
  return { snapshot: mayRead, through: mayRead, last: mayRead, updates: mayRead, content_id: mayRead, editable: mayEdit };
}

export function yjsParts(document, { edited, logBytesMax = LOG_BYTES_MAX } = {}) {
  const { editable: mayEdit, updates: mayRead } = document.visible;
  if (!mayEdit || !mayRead) throw new TypeError("the document's `visible` must include ...yjsVisible({ mayEdit })");

  function append(doc, ctx, data, file) {
    if (doc.log_bytes >= logBytesMax) throw new parts.LogFull();
    if (doc.last === 0) doc.content_id = ctx.newId();
    const update = { number: ++doc.last, data, file };
    doc.updates.put(update);
    doc.log_bytes += storedBytes(update);
    edited?.(doc, ctx);
    if (!doc.compacting) requestCompaction(doc, ctx);
  }

  function compact(doc, ctx, { through, snapshot }) {
    if (through <= doc.through || through > doc.last) return;
    doc.snapshot = snapshot;
    doc.through = through;
    trimLog(doc, ctx);
  }

  function trimLog(doc, ctx) {
    const first = doc.last - doc.updates.size + 1, end = Math.min(doc.through + 1, first + TRIM_ROWS_MAX);
    for (let number = first; number < end; number++) {
      doc.log_bytes -= storedBytes(doc.updates.get(number));
      doc.updates.delete(number);
    }
    if (end <= doc.through) ctx.after(0, parts.trim_log, {}, { id: "trim_log" });
  }

  function compactionEnded(doc, ctx) {
    if (doc.through >= doc.compacting) requestCompaction(doc, ctx);
    else ctx.after(RETRY_DELAY_MS, parts.request_compaction);
  }

  function requestCompaction(doc, ctx) {
    const threshold = Math.min(Math.max(doc.snapshot?.size ?? 0, COMPACT_BYTES_MIN), COMPACT_BYTES_MAX);
    const isLong = doc.last > doc.through && doc.log_bytes >= Math.min(threshold, logBytesMax);
    doc.compacting = isLong ? doc.last : 0;
    if (isLong) ctx.ask(doc.compactor, { through: doc.last }, parts.compaction_ended, ASK_TIMEOUT_MS);
  }

  const parts = {
    LogFull: refusal("The document accepts no more edits until it has been compacted."),
    awareness: document.presence({ value: YAwareness, to: mayRead }),
    push: document.message({ args: { data: str }, allow: mayEdit, run: (doc, ctx, { data }) => append(doc, ctx, data, null) }),
    push_file: document.message({ args: { file: blob }, allow: mayEdit, run: (doc, ctx, { file }) => append(doc, ctx, "", file) }),
    compact: document.message({ args: { through: int, snapshot: blob }, allow: isCompactor, run: compact }),
    trim_log: document.alarm({ run: trimLog }),
    compaction_ended: document.answer({ value: bool, run: compactionEnded }),
    request_compaction: document.alarm({ run: requestCompaction }),
  };
  return parts;
}
