// The documents screen: finds documents by key or by content, and opens the one that the address names.

import { isGone } from "./answers.js";
import { DocumentView } from "./document.js";
import { ask, byId, complaint, make, plural, put } from "./parts.js";
import { legible } from "./values.js";

const FOLLOW_DOCUMENT_MS = 2_000;
const FOLLOW_LIST_MS = 5_000;

/** @type {DocumentView | null} */
let opened = null;
/** @type {Search | null} */
let search = null;
let wantedSpace = ""; // from the address, until the spaces are listed
let submittedText = "";

const field = (name) => byId(`finder-${name}`);

/** The address of a document, or of a space's documents. */
export const addressOf = (name) => `#/documents/${name.split("/").map(encodeURIComponent).join("/")}`;

/** The documents of a space whose keys have a prefix and that contain a text. Either may be empty. */
class Search {
  pages = 1;
  /** @type {{key: string, position: string}[] | null} */
  documents = null;
  /** @type {Map<string, any>} The result for each key that has been searched: its `position`, and a `match` or an `error`. */
  results = new Map();
  more = false;
  /** @type {any} */
  error = null;
  #loading = false;

  constructor(space, prefix, text) {
    this.space = space;
    this.prefix = prefix;
    this.text = text;
  }

  /** Lists all pages again, so that whatever has been deleted or erased disappears. */
  async load() {
    if (this.#loading) return;
    this.#loading = true;
    try {
      let pages = 0;
      while (pages < this.pages) { // the user may ask for another page meanwhile
        pages = this.pages;
        await this.#list(pages);
        if (this.text) await this.#read();
      }
    } catch (error) {
      this.error = error;
      if (isGone(error) || !this.documents) this.#keep([], false);
    }
    this.#loading = false;
    this.show();
  }

  async #list(pages) {
    const documents = [];
    let token = "";
    for (let count = 0; count < pages && (token || !count); count++) {
      const page = await ask("documents", { space: this.space, prefix: this.prefix, token });
      documents.push(...page.documents);
      token = page.token;
    }
    this.error = null;
    this.#keep(documents, token !== "");
  }

  #keep(documents, more) {
    this.documents = documents;
    this.more = more;
    this.results = new Map(documents.filter(({ key }) => this.results.has(key)).map(({ key }) => [key, this.results.get(key)]));
  }

  /** Searches new documents, and matching ones that have changed. Rereading the others would burden a busy cluster. */
  async #read() {
    for (const { key, position } of this.documents ?? []) {
      if (search !== this) return;
      const known = this.results.get(key);
      if (known && !known.error && (!known.match || known.position === position)) continue;
      try {
        this.results.set(key, { position, match: await ask("match", { name: `${this.space}/${key}`, text: this.text }) });
      } catch (error) {
        if (isGone(error)) throw error;
        this.results.set(key, { position, error });
      }
      this.show();
    }
  }

  show() {
    if (search !== this) return;
    if (!this.documents) {
      showNote(`Reading the documents of ${this.space} …`);
      return;
    }
    const all = this.documents.map(({ key }) => ({ key, ...this.results.get(key) }));
    const rows = all.filter(({ match, error }) => !this.text || match || error);
    put(byId("found"), [this.space, rows, opened?.name], () => rows.map((row) => this.#link(row)));
    byId("found-more").hidden = !this.more;
    byId("found-more").textContent = this.text ? "Search more documents" : "Show more documents";
    showNote(this.error ?? this.#summary(all));
  }

  #link({ key, match = null, error = null }) {
    const name = `${this.space}/${key}`;
    return make("li", { "data-key": name }, make("a", { href: addressOf(name), "aria-current": name === opened?.name ? "true" : null },
      legible(key), remark(match, error)));
  }

  #summary(all) {
    if (!all.length) return this.prefix ? `No key in ${this.space} has this prefix.` : `${this.space} has no documents.`;
    if (!this.text) return "";
    if (this.results.size < all.length) return `Reading document ${this.results.size + 1} of ${all.length} …`;
    const found = all.filter(({ match }) => match).length;
    const read = all.filter(({ error }) => !error).length;
    return `Found in ${found} of ${plural(read, "document")}${this.more ? " so far" : ""}.`;
  }
}

function remark(match, error) {
  if (error) return make("small", { className: "bad" }, `not searched: ${error.message}`);
  return match && make("small", {}, `${match.path}: ${match.around}`);
}

/** note: a text or an error. */
function showNote(note) {
  put(byId("found-note"), note, () => (typeof note === "string" ? note : complaint(note)));
}

function showNoSearch(note) {
  search = null;
  put(byId("found"), null, () => []);
  byId("found-more").hidden = true;
  showNote(note);
}

function beginSearch() {
  if (!field("space").value) {
    showNoSearch("Enter the name of a space.");
    return;
  }
  search = new Search(field("space").value, field("key").value, submittedText);
  search.show();
  search.load();
}

/** Returns whether the user has a space to search, or can enter one. */
async function listSpaces() {
  const select = field("space");
  if (!select.options) return true;
  try {
    const { spaces, deploy } = await ask("spaces");
    const names = spaces.map((each) => each.space);
    put(select, names, () => names.map((name) => make("option", { value: name, "data-key": name }, name)));
    if (!names.length) showNoSearch(`No space is deployed yet: ${deploy}`);
    return names.length > 0;
  } catch (error) {
    if (error.reason === "PERMISSION_DENIED") { // an owner may not list all spaces, but knows the name
      select.replaceWith(make("input", { id: select.id, value: select.value, autocomplete: "off", spellcheck: false }));
      return true;
    }
    if (!search) showNote(error);
    return search !== null;
  }
}

async function refreshList() {
  if (!(await listSpaces())) return;
  const space = field("space");
  if (wantedSpace && (!space.options || [...space.options].some((each) => each.value === wantedSpace))) space.value = wantedSpace;
  const isTyping = !wantedSpace && !space.options && space === document.activeElement;
  wantedSpace = "";
  if (search && (search.space === space.value || isTyping)) await search.load();
  else if (!isTyping) beginSearch();
}

/** name: a document, a space or nothing. */
export function showDocuments(name) {
  if (!name.includes("/")) {
    opened = null;
    byId("document").replaceChildren(make("div", { className: "empty" }, make("h2", {}, "No document selected"),
      make("p", { className: "quiet" }, "Select a document to inspect its current state, any user's view of it, or any earlier state.")));
  } else if (name !== opened?.name) {
    opened = new DocumentView(name);
    byId("document").replaceChildren(...opened.elements);
  }
  opened?.refresh();
  search?.show();
  wantedSpace = name.split("/")[0];
  refreshList();
}

export function startDocuments(isShown) {
  byId("finder").addEventListener("submit", (event) => {
    event.preventDefault();
    submittedText = field("text").value;
    beginSearch();
  });
  byId("finder").addEventListener("change", ({ target }) => { if (target === field("space")) beginSearch(); });
  field("key").addEventListener("input", beginSearch);
  field("text").addEventListener("input", ({ target }) => { if (submittedText && !target.value) target.form.requestSubmit(); });
  byId("found-more").addEventListener("click", () => {
    if (!search) return;
    search.pages += 1;
    search.load();
  });

  const follow = (refresh, everyMs) => {
    const refreshIfShown = async () => { if (isShown()) await refresh(); };
    const repeat = () => setTimeout(() => refreshIfShown().finally(repeat), everyMs);
    document.addEventListener("visibilitychange", refreshIfShown);
    repeat();
  };
  follow(() => opened?.refresh(), FOLLOW_DOCUMENT_MS);
  follow(refreshList, FOLLOW_LIST_MS);
}
