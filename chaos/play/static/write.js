// One text that everybody edits, with the cursors of the others. Their offsets are code points, those of the page UTF-16.

import { bindText } from "/-/moot.js";
import { element, find, nameOf, paint } from "./guest.js";

const [area, layer, copy, problem] = ["#write textarea", "#carets", "#copy", "#write .wrong"].map(find);

export function startWriting(client) {
  const page = client.document("cursors/play");
  const carets = new Map();
  const text = page.text("body");
  bindText(area, text);

  const draw = () => {
    const error = text.error ?? page.error;
    problem.textContent = error ? `Editing has stopped: ${error.message}. Copy your text, and reload the page.` : "";
    copy.textContent = `${area.value}\u200b`;
    copy.style.width = `${area.clientWidth}px`; // without the scroll bar
    layer.scrollTop = area.scrollTop;
    const cursors = page.view?.cursors ?? {};
    for (const [connection, caret] of carets) {
      if (connection in cursors) continue;
      caret.remove();
      carets.delete(connection);
    }
    for (const [connection, { at }] of Object.entries(cursors)) {
      if (connection === page.connection) continue;
      if (!carets.has(connection)) {
        const caret = paint(element("i", { children: [element("b", { textContent: nameOf(connection) })] }), connection.replace(/@play.*/, "@play"));
        carets.set(connection, caret);
        layer.append(caret);
      }
      place(carets.get(connection), at);
    }
  };
  let drawing = 0;
  const drawSoon = () => (drawing ||= requestAnimationFrame(() => ((drawing = 0), draw())));

  page.subscribe(drawSoon);
  client.subscribe(drawSoon); // a refused edit does not change the view
  area.addEventListener("input", drawSoon);
  area.addEventListener("scroll", drawSoon);
  new ResizeObserver(drawSoon).observe(area);

  const present = () => {
    if (document.activeElement !== area) return page.present(null);
    const { selectionStart: from, selectionEnd: to, value } = area;
    page.present({ at: [...value.slice(0, from)].length, selected: [...value.slice(from, to)].length });
  };
  document.addEventListener("selectionchange", present);
  for (const name of ["focus", "blur", "input"]) area.addEventListener(name, present);
}

/** Puts a caret where its character is in the copy of the text, which is laid out like the textarea. */
function place(caret, at) {
  const text = copy.firstChild;
  const offset = Math.min([...text.data].slice(0, at).join("").length, text.length - 1);
  const range = document.createRange();
  range.setStart(text, offset);
  range.setEnd(text, offset + 1);
  const { left, top, height } = range.getClientRects()[0] ?? range.getBoundingClientRect();
  const origin = copy.getBoundingClientRect();
  const moved = `translate(${left - origin.left}px, ${top - origin.top}px)`;
  if (caret.style.transform === moved) return;
  caret.style.transform = moved;
  caret.style.height = `${height}px`;
  caret.classList.toggle("low", top - origin.top < height);
  for (const animation of caret.getAnimations({ subtree: true })) {
    animation.cancel();
    animation.play(); // shows the name again
  }
}
