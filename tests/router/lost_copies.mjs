// Two writes get no clear answer, and are refused when they are sent again. Their first copies may still come. The next write meets
// the gap that they have left.
// Argument: session.js. Writes the session, the number and the payload of each write that is sent.
const { Session } = await import(process.argv[2]);

const names = ["old", "new"];
const session = new Session(() => names.shift(), () => 0.5);
const written = [];
let named = session.session;
let open = [];
let now = 0;

function step(event) {
  for (const { open: opened, operations } of session.step(event, now).frames) {
    named = opened?.session ?? named;
    open.push(...operations);
    written.push(...operations.map(({ sequence, send }) => [named, sequence, send.payload]));
  }
}

function send(payload) {
  step({ type: "submitted", intents: [{ ticket: payload, space: "notes", key: "a", write: { send: { channel: "say", payload } } }] });
}

function answerAll(error) {
  const events = open.map(({ id }) => ({ reply: { id, error } }));
  open = [];
  step({ type: "received", events });
  now += 1000; // longer than any pause
  step({ type: "time" });
}

step({ type: "opened" });
send("tea");
send("milk");
answerAll({ reason: "UNAVAILABLE", retryable: true, applied: "unknown" });
answerAll({ reason: "BALANCE_EXHAUSTED", applied: "no" });
send("cake");
answerAll({ reason: "SEQUENCE_GAP", retryable: true, applied: "no", details: { expected: "1" } });
console.log(JSON.stringify(written));
