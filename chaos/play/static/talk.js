// The lobby: who is here, and what is said. Who has the page open has a seat in the document `lobby/play`.

import { element, isHouse, nameOf, paint, tell } from "./guest.js";

const people = document.querySelector("#people");
const messages = document.querySelector("#messages");
const form = document.querySelector("#say");

export function startTalk(client) {
  const lobby = client.document("lobby/play");
  const chat = client.document("chat/play");
  const shown = new Map();
  let isNew = false;

  lobby.subscribe((view) => {
    const seats = Object.values(view?.seats ?? {});
    const whos = [...new Set(seats.map(({ who }) => who))];
    people.replaceChildren(
      ...whos.map((who) => paint(element("li", { textContent: who === client.principal ? `${nameOf(who)} (you)` : nameOf(who) }), who)),
    );
    if (lobby.error) tell(lobby.error.name === "Full" ? "The lobby is full." : lobby.error.message);
  });

  chat.subscribe((view) => {
    if (!view?.messages) return; // the house lets everybody in who has a seat
    const atEnd = messages.scrollTop + messages.clientHeight > messages.scrollHeight - 40;
    for (const [key, { author, text }] of Object.entries(view.messages)) {
      if (shown.has(key)) continue;
      const isEvent = isHouse(author);
      const said = element("span", { textContent: text });
      const item = element("li", { children: isEvent ? [said] : [element("b", { textContent: nameOf(author) }), said] });
      item.className = isEvent ? "event" : author === client.principal ? "own" : "";
      messages.append(paint(item, author));
      shown.set(key, item);
      if (isEvent && isNew) tell(text);
    }
    for (const key of shown.keys()) {
      if (key in view.messages) break; // the oldest go first
      shown.get(key).remove();
      shown.delete(key);
    }
    isNew = true;
    if (atEnd) messages.scrollTop = messages.scrollHeight;
  });

  form.onsubmit = (event) => {
    event.preventDefault();
    const input = form.querySelector("input");
    const text = input.value.trim();
    if (text) chat.send("say", { text }).catch((error) => tell(error.message));
    input.value = "";
  };
}
