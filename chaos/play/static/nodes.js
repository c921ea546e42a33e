// The nodes, and the button that kills their leader. It asks the program that owns them, never a node.

import { ask, element, find, tell } from "./guest.js";

const LOOK_MS = 700;
const ANSWER_MS = 3000; // a suspended program accepts connections, but never responds
const list = find("#nodes");
const button = find("#kill");

export function startNodes(listener) {
  const look = async () => {
    if (!document.hidden) {
      const told = await ask("/api/play", undefined, AbortSignal.timeout(ANSWER_MS)).catch(() => undefined);
      draw(told?.nodes);
      if (told) listener(told);
    }
    setTimeout(look, LOOK_MS);
  };
  button.onclick = () => {
    button.disabled = true;
    ask("/api/kill", {}).catch((error) => tell(error.message));
  };
  look();
}

/** nodes: undefined if the program did not respond. */
function draw(nodes) {
  const away = nodes?.find((node) => node.away);
  button.disabled = !nodes || Boolean(away);
  button.title = away ? `${away.name} is not back yet` : "";
  if (!nodes) return list.replaceChildren(element("li", { className: "unknown", textContent: "moot play has stopped, or is unreachable" }));
  if (list.children.length !== nodes.length) list.replaceChildren(...nodes.map(() => element("li")));
  nodes.forEach(({ name, leads, away }, place) => {
    const item = list.children[place];
    const state = away ? "away" : leads ? "leads" : "follows";
    if (item.className === state) return;
    item.className = state;
    item.replaceChildren(element("b", { textContent: name }), element("span", { textContent: away ? "returns" : state }));
  });
}
