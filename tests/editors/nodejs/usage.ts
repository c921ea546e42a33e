// Uses the declarations of the entry points for backends. It is compiled, but never run.

import { connect } from "moot-client";
import { createToken, feed } from "moot-client/backend";
import { serve } from "moot-client/worker";
import { edit, load, readText, restore } from "moot-client/yjs/backend";
import { compactor, compactorFor } from "moot-client/yjs/worker";
import * as Y from "yjs";

const client = connect({ url: "http://127.0.0.1:7400" });
const note = client.document<{ title: string }, { rename: { parameters: { title: string }; result: null } }>("notes/plan");

serve(client, "notes", [compactor, compactorFor("merger@acme", { gc: false })]);
await restore(note, Y.encodeStateAsUpdate(await load(note)));
export const length: number = await edit(note, async (doc) => doc.getText().length);
export const texts: string[] = [await readText(note), (await createToken(client, { principal: "17@acme", durationMs: 1000 })).token];

for await (const { value } of feed<{ number: number }>(client, "notes", "Revisions")) {
  // @ts-expect-error: a deleted document has no value
  value.number;
}
