import { connect } from "moot-client";
import type { TemplateMessages, TemplateView } from "./document"; // regenerated whenever you save the document

const status = document.querySelector("[role=status]")!;
const login = document.querySelector<HTMLButtonElement>("#login")!;
const list = document.querySelector("ul")!;
const form = document.querySelector("form")!;
const input = document.querySelector("input")!;

const client = connect();
const template = client.document<TemplateView, TemplateMessages>();

function showStatus() {
  status.textContent = template.error?.message ?? client.statusText;
  login.hidden = client.status !== "login";
}
client.subscribe(showStatus);
login.onclick = () => client.login();

template.subscribe((view) => {
  const notes = template.error ? undefined : view?.notes; // after an error, the view is outdated
  list.replaceChildren(...(notes ?? []).map((text) => Object.assign(document.createElement("li"), { textContent: text })));
  input.disabled = !view;
  showStatus();
});

input.oninput = () => client.markUnsaved(input, input.value !== "");

// The box keeps its text until the document has it.
form.onsubmit = async (event) => {
  event.preventDefault();
  if (input.disabled || input.readOnly) return;
  input.readOnly = true;
  client.markUnsaved(input, false); // the client counts the message itself
  await template.send("add", { text: input.value }).then(() => form.reset(), (error) => client.markUnsaved(input, error));
  input.readOnly = false;
};
