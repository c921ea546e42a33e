// Shows new entries as they arrive, pages through older ones, and submits the form without leaving the page.
import { connect, pageAfter, pageBefore } from "/-/moot.js";

const element = (name, text) => Object.assign(document.createElement(name), { textContent: text });
const find = (selector) => document.querySelector(selector);

const client = connect();
const book = client.document();

const status = Object.assign(element("p", client.statusText), { role: "status" });
const showStatus = () => (status.textContent = book.error?.message ?? client.statusText);
find("#entries").before(status);
client.subscribe(showStatus);

const turns = { "#older": pageBefore, "#newer": pageAfter };
for (const [button, turn] of Object.entries(turns)) {
  find(button).onclick = () => book.show({ entries: turn(book.view.entries) });
}

book.subscribe((view) => {
  showStatus();
  if (!view) return;
  const rows = book.error ? [] : Object.values(view.entries.rows); // after an error, the view is outdated
  const items = rows.map(({ author, day, text }) => {
    const item = element("li", "");
    item.append(element("b", author), " ", element("time", day), element("p", text));
    return item;
  });
  find("#entries").replaceChildren(...items);
  for (const [button, turn] of Object.entries(turns)) find(button).hidden = book.error || !turn(view.entries);
});

/** Posts an entry, and throws unless the book has it. With the same key, a retry cannot sign twice. */
async function sign(text, key) {
  const request = { method: "POST", headers: { "idempotency-key": key }, body: new URLSearchParams({ text }) };
  const response = await fetch("sign", { ...request, redirect: "manual" }).catch(() => {
    throw Object.assign(new Error("the node is unreachable"), { applied: "unknown" });
  });
  if (response.type !== "opaqueredirect") throw Object.assign(new Error(response.statusText), (await response.json()).error);
}

const words = find("textarea");
if (words) {
  const count = Object.assign(element("span", ""), { id: "count" });
  let key;
  words.after(count);
  words.oninput = () => {
    key = crypto.getRandomValues(new Uint32Array(4)).join("-");
    count.textContent = `${words.maxLength - words.value.length} characters left`;
    client.markUnsaved(words, words.value !== "");
  };
  words.oninput();
  words.form.onsubmit = async (event) => {
    event.preventDefault();
    if (words.readOnly) return;
    words.readOnly = true;
    client.markUnsaved(words, "saving");
    try {
      await sign(words.value, key);
      words.value = "";
      words.oninput();
      void book.show(); // the newest entries
    } catch (error) {
      client.markUnsaved(words, error);
    }
    words.readOnly = false;
  };
}
