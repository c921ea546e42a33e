import { bindText, connect, newBlob } from "/-/moot.js";

const client = connect({ offline: location.search.includes("offline") });
const notes = client.document();
const area = document.querySelector("textarea");
const text = notes.text("body");
bindText(area, text);
notes.on("Rang", ({ by }) => (window.rang = by));
Object.assign(window, { area, client, newBlob, notes, text });
