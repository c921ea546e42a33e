// A page edits a text while its document starts a new epoch. Arguments: the client, and scripts of steps. Writes the editor's text and
// error after each script.
import { sockets, until } from "./fake_socket.mjs";

const { connect } = await import(process.argv[2]);
const outcomes = {};
for (const [place, script] of process.argv.slice(3).entries()) {
  const text = connect({ url: `http://node${place}.example` }).document("notes/a").text("body");
  await until(() => sockets[place]?.operations.watch);
  const socket = sockets[place];
  let epoch = 1;
  const show = (body, index) => socket.say({ events: [{ delta: { watch: socket.operations.watch.id, position: { epoch, index }, view: { body } } }] });
  const reply = (outcome) => socket.say({ events: [{ reply: { id: socket.operations.send.id, ...outcome } }] });
  const steps = {
    type: () => text.splice(0, 0, "!"),
    reset: () => (epoch++, show("new", 1)),
    echo: () => show(text.text, 2),
    acknowledge: () => reply({ position: { epoch, index: 2 } }),
    refuse: () => reply({ error: { reason: "POSITION_REWOUND", applied: "no" } }),
    stale: () => reply({ error: { reason: "HANDLER_REFUSED", details: { name: "StaleEdit", arguments: '["", 2]' } } }),
    hold: () => text.hold(),
    release: () => text.release(),
  };
  socket.say({ opened: {} });
  show("old", 1);
  for (const step of script.split(" ")) {
    steps[step]();
    await new Promise(setImmediate);
  }
  const reason = await text.settled().catch((error) => error.reason);
  outcomes[script] = [text.text, reason];
}
console.log(JSON.stringify(outcomes));
process.exit();
