// A string field of a document that the user edits as a whole, such as a title. react.js wraps it in `useDraft`.
//
// Invariant: only the user ends a draft that differs from the document's value. Until then, `client.saved` is false.

/** Calls `use` with localStorage, which may be full or forbidden. The browser still asks before it closes a page with a draft. */
function withStorage(use) {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}

export class Draft {
  #document;
  #options;
  #changed;
  #text; // undefined while the field follows the document
  #sending; // cancels the latest message, until it has an outcome
  #error;
  #isFocused = false;
  #isOpen = false;

  /** options: `field`, `channel` and `storageKey`, as in react.d.ts. changed: called when a getter may have a new value. */
  constructor(document, options, changed) {
    this.#document = document;
    this.#options = options;
    this.#changed = changed;
  }

  /** The document's value, which includes the pending messages. */
  get stored() {
    return this.#document.view?.[this.#options.field] ?? "";
  }

  get value() {
    return this.#text ?? this.stored;
  }

  /** Whether the document has refused the draft, or somebody has replaced it. */
  get differs() {
    return !this.#sending && this.value !== this.stored;
  }

  /** Follows the document, and sends the draft that an earlier page left. Returns a function that stops following. */
  open() {
    const { storageKey } = this.#options;
    const left = storageKey && withStorage((storage) => storage.getItem(storageKey));
    this.#isOpen = true;
    if (storageKey && typeof left === "string") void this.type(left);
    const unsubscribe = this.#document.subscribe(() => this.#review());
    return () => {
      this.#isOpen = false;
      this.#error = undefined; // a later refusal stays in the status, because the user has not seen it
      unsubscribe();
      this.#review();
    };
  }

  focus(isFocused) {
    this.#isFocused = isFocused;
    this.#review();
  }

  async type(text) {
    const { field, channel, storageKey } = this.#options;
    const sending = new AbortController();
    this.#sending?.abort(); // while offline, only the latest text waits
    this.#sending = sending;
    this.#text = text;
    if (storageKey) withStorage((storage) => storage.setItem(storageKey, text));
    this.#review();
    const options = { signal: sending.signal, optimistic: (view) => ({ ...view, [field]: text }) };
    const error = await this.#document.send(channel, { [field]: text }, options).then(() => undefined, (refusal) => refusal);
    if (this.#sending !== sending) return;
    this.#sending = undefined;
    this.#error = error;
    if (!error) this.#forget();
    this.#review();
  }

  discard() {
    this.#forget();
    this.#sending?.abort();
    this.#sending = undefined;
    this.#text = undefined;
    this.#review();
  }

  /** Another tab may have stored its own draft since. */
  #forget() {
    const { storageKey } = this.#options;
    if (storageKey) withStorage((storage) => storage.getItem(storageKey) === this.#text && storage.removeItem(storageKey));
  }

  #review() {
    if (this.#text !== undefined && !this.#isFocused && !this.#sending && !this.differs) return this.discard();
    this.#document.client.markUnsaved(this, this.differs && (this.#error ?? this.#isOpen));
    this.#changed();
  }
}
