import { connect, type Live } from "moot-client";

import type * as module from "../template";

const client = connect();
const template: Live<typeof module> = client.document();
const login = document.querySelector<HTMLButtonElement>("#login")!;
const add = document.querySelector<HTMLButtonElement>("#add")!;

client.subscribe(() => {
  document.querySelector("small")!.textContent = client.status;
  login.hidden = client.status !== "login";
});
login.onclick = () => client.login();

template.subscribe((view) => {
  document.querySelector("output")!.textContent = String(view?.total ?? "...");
});
add.onclick = () => template.send("add");
