// What all modules of the page share: its state, elements, and calls to the server.
// Text from authors and documents is only ever inserted as text, never as HTML.

export const byId = (id) => document.getElementById(id);

/** What is on the page. position: of the document, "0.0" if there never was one; undefined until the server tells. step: of the
 * past, or null for now. shown: the viewer whose values are being shown. */
export const page = { code: null, space: "", key: "main", position: undefined, step: null, steps: 0, viewers: [], shown: null, news: null };

/** The schema of the document class. */
export const declared = () => page.code?.spaces[page.space];

/** Whether looking at the document may create it, with the defaults of its constructor, before anybody could fill in the form. */
export function formComesFirst() {
  const { onMissing, construct } = declared();
  const isNew = page.position === undefined || page.position === "0.0";
  return isNew && onMissing === "create" && Object.keys(construct.parameters.properties).length > 0;
}

export function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (name in element && name !== "list") element[name] = value;
    else element.setAttribute(name, value);
  }
  element.append(...children);
  return element;
}

/** An error as the client throws it. */
export const problem = (name, message) => Object.assign(new Error(message), { name });

/** A call to the server. Without a body it is a GET. */
export async function ask(path, body) {
  const options = body === undefined ? {} : { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) };
  let answer;
  try {
    answer = await fetch(path, options).then((response) => response.json());
  } catch {
    throw problem("UNREACHABLE", "moot dev is not responding: check that it is still running");
  }
  if (answer.error) throw problem(answer.error.reason, answer.error.message);
  return answer;
}

export const query = (values) => new URLSearchParams(values).toString();

/** A query about the document of the page. */
export const about = (values = []) => query([["key", page.key], ...(page.space ? [["space", page.space]] : []), ...values]);

/** The principals as a query names them. */
export const whos = (viewers = page.viewers) => viewers.map((viewer) => ["as", viewer.who]);
