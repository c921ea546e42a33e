// A server that says what a test wants. `operations` has the newest operation of each kind that the client has sent, with its id.
export const sockets = [];
globalThis.WebSocket = class {
  constructor(url) {
    this.url = url;
    this.operations = {};
    sockets.push(this);
    queueMicrotask(() => this.onopen());
  }

  send(text) {
    for (const { id, ...wanted } of JSON.parse(text).operations ?? []) for (const name in wanted) this.operations[name] = { id, ...wanted[name] };
  }

  say(message) {
    this.onmessage({ data: JSON.stringify(message) });
  }

  close() {}
};

export const until = async (probe) => { while (!probe()) await new Promise(setImmediate); };
