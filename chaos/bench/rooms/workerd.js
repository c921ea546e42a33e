// The room of room.py as a Durable Object, at /ROOM/PLAYER. The output gate holds back each broadcast until the row is on disk.
import { DurableObject } from "cloudflare:workers";

export class Room extends DurableObject {
  players = new Map(this.ctx.storage.kv.list());
  sockets = new Set();

  fetch(request) {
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
