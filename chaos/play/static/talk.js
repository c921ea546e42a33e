// The lobby: who is here, and what is said. Who has the page open has a seat in the document `lobby/play`.

import { element, find, isHouse, nameOf, paint, tell } from "./guest.js";

const [people, messages, unsent, form, problem] = ["#people", "#messages", "#unsent", "#say", "#talk .wrong"].map(find);
const input = form.querySelector("input");

export function startTalk(client) {
  const lobby = client.document("lobby/play");
  const chat = client.document("chat/play");
  const shown = new Map();
  let isNew = false;

  lobby.subscribe((view) => {
    if (lobby.error) {
      const reason = lobby.error.name === "Full" ? "The lobby is full. Reload the page to try again." : lobby.error.message;
      return people.replaceChildren(element("li", { textContent: reason }));
    }
    const whos = [...new Set(Object.values(view?.seats ?? {}).map(({ who }) => who))];
    people.replaceChildren(
      ...whos.map((who) => paint(element("li", { textContent: who === client.principal ? `${nameOf(who)} (you)` : nameOf(who) }), who)),
    );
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

  new ResizeObserver(() => (messages.scrollTop = messages.scrollHeight)).observe(messages); // a hidden list cannot scroll

  input.oninput = () => (problem.textContent = "");
  form.onsubmit = async (event) => {
    event.preventDefault();
    const text = input.value;
    if (!text.trim()) return;
    const waiting = element("li", { textContent: `Sending: ${text}` });
    unsent.append(waiting);
    input.value = problem.textContent = "";
    try {
      await chat.send("say", { text });
    } catch (error) {
      input.value = input.value ? `${input.value} ${text}` : text;
      problem.textContent = `Not sent: ${error.message}`;
    }
    waiting.remove();
  };
}
