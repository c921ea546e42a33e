// A Yjs document with roles. tests/yjs/team_note.py is the same document in Python.

import { anyone, dict, document, int, principal, str, type Policy } from "moot-client/document";
import { isCompactor, yjsParts, yjsState, yjsVisible } from "moot-client/yjs/document";

const state = { ...yjsState, compactor: principal.default("merger@acme"), roles: dict(principal, str), edits: int.default(0) };
const mayEdit: Policy<typeof state> = (doc, who) => doc.roles[who] === "editor";
const mayRead: Policy<typeof state> = (doc, who) => isCompactor(doc, who) || who in doc.roles;

export const note = document({ gate: anyone, state, visible: { ...yjsVisible({ mayEdit, mayRead }), edits: anyone } });

export const { LogFull, awareness, push, push_file, compact, trim_log, compaction_ended, request_compaction } = yjsParts(note, {
  logBytesMax: 512 * 1024,
  edited(doc) {
    doc.edits += 1;
  },
});

export const share = note.message({
  args: { user: principal, role: str },
  run(doc, ctx, { user, role }) {
    doc.roles[user] = role;
  },
});

export const may_delete = note.delete({ run: () => true });
