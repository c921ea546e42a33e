// What all modules of the page share: its state, elements, and calls to the server.
// Text from authors and documents is only ever inserted as text, never as HTML.

const ANSWER_MS = 10_000;

/** @returns {any} */
export const byId = (id) => document.getElementById(id);

/**
 * The state of the page.
 *
 * code, news: the latest responses of /api/code and /api/news. `news` is undefined until it describes the selected document.
 * isDown: whether the server has stopped responding.
 * step: the command after which the views are shown, or null for now.
 * selection: increases whenever the document or a principal changes, so that late responses are ignored.
 * hurry: asks for the news at once.
 *
 * @type {{ code: any, news: any, isDown: boolean, space: string, key: string, step: number | null, selection: number,
 *   viewers: any[], hurry: (value?: any) => void }}
 */
export const page = { code: undefined, news: undefined, isDown: false, space: "", key: "main", step: null, selection: 0, viewers: [], hurry() {} };

/** The schema of the document class. */
export const declared = () => page.code?.spaces[page.space];

/** @returns {any} */
export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name in element && name !== "list") element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

/** Like `replaceChildren`, but children that stay are not touched, so they keep the focus, the selection and a held click. */
export function arrange(parent, children) {
  const wanted = new Set(children);
  for (const child of [...parent.children]) if (!wanted.has(child)) parent.removeChild(child);
  let next = parent.firstElementChild;
  for (const child of children) {
    if (child === next) next = child.nextElementSibling;
    else parent.insertBefore(child, next);
  }
}

/** Shows a text in an element, or hides the element if there is none. */
export function say(element, text) {
  element.hidden = !text;
  if (element.textContent !== text) element.textContent = text;
}

/** An error as the client throws it. */
export const problem = (reason, message) => Object.assign(new Error(message), { name: reason, reason });

/** A call to the server. Without a body it is a GET. */
export async function ask(path, body) {
  const options = body === undefined ? {} : { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  let answer;
  try {
    const response = await fetch(path, { ...options, signal: AbortSignal.timeout(ANSWER_MS) });
    answer = await response.json();
  } catch {
    throw problem("UNREACHABLE", "moot dev is not responding: check that it is still running");
  }
  if (answer.error) throw problem(answer.error.reason, answer.error.message);
  return answer;
}

export const query = (values) => new URLSearchParams(values).toString();

/** A query about the document of the page. */
export const about = (values = []) => query([["key", page.key], ["space", page.space], ...values]);

/** The principals as a query names them. */
export const whos = () => page.viewers.map((viewer) => ["as", viewer.who]);
