// A backend that writes continuously with the provider's tokens, and appends each acknowledged entry to a file.
// Usage: node writer.mjs CLUSTER_URL TOKEN_URL
import { randomUUID } from "node:crypto";
import { appendFileSync } from "node:fs";
import { setTimeout } from "node:timers/promises";
import { connect } from "moot-client";

const [url, tokenUrl] = process.argv.slice(2);
const document = connect({ url, token: async () => (await fetch(tokenUrl)).text() }).document("notes/nodejs");

for (;;) {
  const text = randomUUID();
  try {
    await document.send("add", { text });
    appendFileSync("acknowledged", `${text}\n`);
  } catch (error) {
    if (error.reason !== "OUTCOME_UNKNOWN") throw error;
    console.log(`in doubt: ${text}`);
  }
  await setTimeout(250);
}
