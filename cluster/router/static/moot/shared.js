// A cache that returns the same object for a name for as long as anything else refers to that object.

/** Objects by name. The cache itself keeps only the `recentMax` most recently requested ones alive. */
export class Shared {
  constructor(recentMax = 0) {
    this.recentMax = recentMax;
    this.recent = new Set();
    this.references = new Map();
    // The name may have a new object by the time the old one is finalized.
    this.registry = new FinalizationRegistry((name) => this.references.get(name)?.deref() || this.references.delete(name));
  }

  get(name, make) {
    const { recent } = this;
    let value = this.references.get(name)?.deref();
    if (!value) {
      this.references.set(name, new WeakRef((value = make())));
      this.registry.register(value, name);
    }
    recent.delete(value);
    if (recent.add(value).size > this.recentMax) recent.delete(recent.values().next().value);
    return value;
  }

  values() {
    return [...this.references.values()].flatMap((reference) => reference.deref() ?? []);
  }
}
