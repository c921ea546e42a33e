// The room of room.py as a Durable Object, at /ROOM/PLAYER. The output gate holds back each broadcast until the row is on disk.
import { DurableObject } from "cloudflare:workers";

const LOG_BYTES = 1000 * 4096; // SQLite starts to reuse its write-ahead log at this size
const FILLER_BYTES = LOG_BYTES / 10;

export class Room extends DurableObject {
  players = new Map(this.ctx.storage.kv.list());
  sockets = new Set();
  warm = this.growLog();

  /** Brings the log to its steady state, which would take 1,000 moves. Until then each sync extends the file, and is slower. */
  async growLog() {
    for (let pass = 1; pass <= LOG_BYTES / FILLER_BYTES; pass++) {
      this.ctx.storage.kv.put("filler", new Uint8Array(FILLER_BYTES).fill(pass));
      await this.ctx.storage.sync();
    }
    this.ctx.storage.kv.delete("filler");
  }

  async fetch(request) {
    await this.warm;
    const [, , name] = new URL(request.url).pathname.split("/");
    const [client, server] = Object.values(new WebSocketPair());
    server.accept(); // the hibernation API costs more CPU time per message
    this.sockets.add(server);
    server.addEventListener("message", ({ data }) => this.move(name, JSON.parse(data)));
    for (const end of ["close", "error"]) server.addEventListener(end, () => this.sockets.delete(server));
    server.send(JSON.stringify({ players: Object.fromEntries(this.players) }));
    return new Response(null, { status: 101, webSocket: client });
  }

  move(name, { x, y }) {
    const player = { name, x, y, moves: (this.players.get(name)?.moves ?? 0) + 1 };
    this.players.set(name, player);
    this.ctx.storage.kv.put(name, player);
    const change = JSON.stringify(player);
    for (const socket of this.sockets) socket.send(change);
  }
}

export default {
  fetch: (request, env) => env.Room.getByName(new URL(request.url).pathname.split("/")[1]).fetch(request),
};
