// The door, and the parts of the page.

import { enter, find, isKnown, suggested, tell } from "./guest.js";
import { startCards } from "./cards.js";
import { startNodes } from "./nodes.js";
import { startTalk } from "./talk.js";
import { startWriting } from "./write.js";

const door = find("#door");
const main = find("main");
const parts = [...find("nav").children];

function comeIn(name) {
  const client = enter(name);
  client.subscribe(() => {
    document.body.dataset.status = client.status;
    find("#status").textContent = client.status === "connected" && client.saved ? "Connected" : client.statusText;
    if (client.status === "refused" && !door.open) ask(client.error?.message);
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
}).observe(find("#messages"), { childList: true });

find("#invite").onclick = async () => {
  const isLocal = ["127.0.0.1", "localhost"].includes(location.hostname);
  const advice = isLocal ? "Open it in another window. Friends need the link that moot play --lan prints." : "Send it to a friend.";
  try {
    await navigator.clipboard.writeText(location.href);
    tell(`Link copied. ${advice}`);
  } catch {
    tell(`Copy this page's address. ${advice}`); // browsers copy only on secure pages
  }
};

// The second click of a double click would press whichever button has replaced the first.
addEventListener("click", (event) => event.detail > 1 && event.stopPropagation(), { capture: true });
addEventListener("hashchange", () => location.reload()); // the access code

if (isKnown()) comeIn(suggested());
else ask();
