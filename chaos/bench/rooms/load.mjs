// The load generator of `moot bench rooms`.
import { CLIENTS } from "./clients.mjs";
import { Player } from "./players.mjs";
import { generate } from "./schedule.mjs";

await generate({
  connect: (protocol, room, number, address) => new CLIENTS[protocol](new Player(number, room), address),
  send: (client, dueAt, latencies) => client.send(client.player.move(dueAt, latencies)),
  placeOf: ({ player, socket }) => [player.room.key, socket.address],
});
