// The door, and the parts of the page.

import { enter, isKnown, suggested, tell } from "./guest.js";
import { startCards } from "./cards.js";
import { startNodes } from "./nodes.js";
import { startTalk } from "./talk.js";
import { startWriting } from "./write.js";

const door = document.querySelector("#door");
const main = document.querySelector("main");
const parts = [...document.querySelectorAll("nav button")];

function comeIn(name) {
  const client = enter(name);
  client.subscribe(() => {
    if (client.status === "refused") ask(client.error.message);
    if (client.status === "offline") tell("You are offline. Your changes will be sent when you reconnect.");
  });
  const follow = startCards(client);
  startTalk(client);
  startWriting(client);
  startNodes(({ game }) => follow(game));
}

/** Asks for the name. wrong: why the last attempt failed. After one, the page begins anew. */
function ask(wrong = "") {
  const input = door.querySelector("input");
  door.querySelector(".wrong").textContent = wrong;
  input.value = suggested();
  door.oncancel = (event) => event.preventDefault();
  door.onclose = () => {
    if (!wrong) return comeIn(input.value.trim() || suggested());
    sessionStorage.name = input.value;
    location.reload();
  };
  door.showModal();
  input.select();
}

/** On a narrow screen one part is shown at a time. */
function show(part) {
  main.dataset.shown = part;
  for (const button of parts) {
    button.ariaCurrent = button.dataset.part === part;
    if (button.dataset.part === part) button.classList.remove("news");
  }
}

for (const button of parts) button.onclick = () => show(button.dataset.part);
show("cards");
new MutationObserver(() => {
  if (main.dataset.shown !== "talk") parts.find((button) => button.dataset.part === "talk").classList.add("news");
}).observe(document.querySelector("#messages"), { childList: true });

document.querySelector("#invite").onclick = async () => {
  try {
    await navigator.clipboard.writeText(location.href);
    tell("Link copied. Open it in another window, or send it to a friend.");
  } catch {
    tell(`Share this link: ${location.href}`); // browsers copy only on secure pages
  }
};

if (isKnown()) comeIn(suggested());
else ask();
