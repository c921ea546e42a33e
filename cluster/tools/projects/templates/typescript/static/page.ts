import { connect, type Live } from "moot-client";

import type * as module from "../template";

const client = connect();
const template: Live<typeof module> = client.document();
const login = document.querySelector<HTMLButtonElement>("#login")!;
const add = document.querySelector<HTMLButtonElement>("#add")!;

client.subscribe(() => {
  document.querySelector("small")!.textContent = client.statusText;
  login.hidden = client.status !== "login";
});
login.onclick = () => client.login();

template.subscribe((view) => {
  document.querySelector("output")!.textContent = template.error?.message ?? String(view?.total ?? "...");
});
add.onclick = () => {
  client.markUnsaved(add, false);
  template.send("add").catch((error) => client.markUnsaved(add, error)); // the status shows it until the next click
};
