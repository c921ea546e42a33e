import { connect } from "moot-client";
import type { TemplateMessages, TemplateView } from "./document"; // regenerated whenever you save the document

const login = document.querySelector("button")!;
const list = document.querySelector("ul")!;
const form = document.querySelector("form")!;
const input = document.querySelector("input")!;

const client = connect();
const template = client.document<TemplateView, TemplateMessages>();

client.subscribe(() => (login.hidden = client.status !== "login"));
login.onclick = () => client.login();

template.subscribe((view) => {
  const notes = view?.notes ?? [];
  list.replaceChildren(...notes.map((text) => Object.assign(document.createElement("li"), { textContent: text })));
});

form.onsubmit = (event) => {
  event.preventDefault();
  template.send("add", { text: input.value });
  form.reset();
};
