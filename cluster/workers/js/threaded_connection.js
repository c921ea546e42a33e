// A `WorkConnection` that runs in the lease thread (lease_thread.js), where no worker function can block it.

import { once } from "node:events";
import { MessageChannel, Worker } from "node:worker_threads";

import { Refused } from "../refused.js";
import { closeWith, connectBeside, LOST, optionsOf } from "./connection.js";
import { Peer, takeOffer } from "./peer.js";

let starting;

async function startThread() {
  // Other options of the process, such as `--import`, would run the author's code in the thread.
  const execArgv = process.execArgv.filter((option) => /^--(experimental-websocket|preserve-symlinks)/.test(option));
  const thread = new Worker(new URL("./lease_thread.js", import.meta.url), { execArgv });
  await once(thread, "message");
  thread.unref();
  return thread;
}

/** Resolves to a function like `connectBeside`, which uses the lease thread if it can. A bundle lacks the thread's file. */
export async function connectorFor(client, log) {
  if (!client.hasDefaultSocket) return connectBeside; // a class cannot be passed to a thread
  starting ??= startThread().catch((error) => void log(`leases depend on the event loop, because their thread cannot start: ${error.message}`));
  const thread = await starting;
  return thread ? (...values) => closeWith(client, new ThreadedConnection(thread, ...values)) : connectBeside;
}

const referenceTo = ({ document, ask }) => ({ document, ask });

class ThreadedConnection {
  over = new AbortController();
  #keeper;
  #lastCall = 0;

  constructor(thread, client, work, receive) {
    const { port1, port2: port } = new MessageChannel(), { token, WebSocket, ...options } = optionsOf(client);
    this.#keeper = new Peer(port1, {
      token,
      ping() {},
      offer: (leased, offer) => void (takeOffer(offer) && receive(leased)),
      end: (error) => this.end(error),
    });
    this.over.signal.addEventListener("abort", () => port1.close());
    thread.postMessage({ port, options, hasToken: Boolean(token), work }, [port]);
  }

  get isOver() {
    return this.over.signal.aborted;
  }

  /** Cloning and JSON treat some values differently, and the document receives JSON. */
  call = (operation) => this.#keeper.request("call", JSON.parse(JSON.stringify(operation))).catch(() => ({ error: LOST }));

  announce = (leased) => this.#keeper.request("announce", referenceTo(leased)).catch(() => {});

  release = (leased, afterMs) => this.#keeper.notify("release", referenceTo(leased), afterMs);

  /** Keeps the leases of a call until `end` is called or its time limit passes. */
  hold(leased, limitMs) {
    if (this.isOver) return undefined;
    const number = ++this.#lastCall;
    this.#keeper.notify("started", number, referenceTo(leased), limitMs);
    return {
      claim: (lease) => this.#keeper.request("claim", number, leased.document, lease),
      end: () => this.#keeper.notify("ended", number),
    };
  }

  close = () => this.end();

  end(error) {
    if (this.isOver) return;
    this.error = error && new Refused(error);
    this.over.abort();
  }
}
