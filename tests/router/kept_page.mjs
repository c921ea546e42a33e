// A page whose writes survive a reload, without its disk and its network. Argument: the folder of the modules. It reads commands, one
// on each line, and answers each:
//   {load: records}          the page is loaded, and finds these. forgetsNumbers: it has a bug
//   {step: event, now}       a step of its session. Before it is connected, it goes on with what it has found
import { createInterface } from "node:readline";

const load = (name) => import(`file://${process.argv[2]}/${name}.js`);
const [{ Session }, { Outbox }] = await Promise.all(["session", "outbox"].map(load));
let made, session, outbox, found;
const makeSession = () => `${(++made).toString(16).padStart(12, "0")}7373${"8373"}${"73".repeat(6)}`;

function begin({ load, settings, forgetsNumbers }) {
  session = new Session(makeSession, () => 0.5, settings);
  outbox = new Outbox(session, makeSession());
  const records = outbox.renamed(load);
  if (forgetsNumbers) for (const record of records) delete record.session;
  found = records.map((record) => {
    outbox.records.set(record.write.send.payload.ticket, record);
    return record.write.send.payload.ticket;
  });
  return { records };
}

function step({ step: event, now }) {
  const steps = [];
  if (event.type === "opened") for (const each of outbox.restored(found.splice(0))) steps.push(each);
  const told = [...steps, event].map((each) => {
    const effects = session.step(each, now);
    return { ...effects, changes: outbox.step(each, effects, "") };
  });
  return { told, queued: session.queued, wakeAt: session.wakeAt };
}

for await (const line of createInterface({ input: process.stdin })) {
  const command = JSON.parse(line);
  made = command.made;
  console.log(JSON.stringify({ ...(command.load ? begin : step)(command), made, session: session.session }));
}
