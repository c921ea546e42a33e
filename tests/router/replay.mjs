// Runs the pure modules of the client for browsers on the cases that test_client_js.py has made with the Python originals.
// Reads {folder, sessions, patches, gateways, texts} as JSON, and writes what each case gave.
import { readFileSync } from "node:fs";

const cases = JSON.parse(readFileSync(0, "utf8"));
const load = (name) => import(`file://${cases.folder}/${name}.js`);
const [{ Session }, { applyPatch }, { Gateways }, { LocalText }] = await Promise.all(["session", "patch", "gateways", "text"].map(load));

const news = ({ type, ticket, watch, version, position, delta, payload, error }) => {
  const { epoch = 0, index = 0 } = delta?.position ?? position ?? {};
  return [type, ticket ?? watch, version ?? 0, epoch, index, payload ?? null, error?.reason ?? null];
};

function replaySession({ names, settings, steps }) {
  let made = 0;
  const session = new Session(() => names[made++], () => 0.5, settings);
  return steps.map(([event, now]) => {
    const { frames, happened, disconnect, elsewhere } = session.step(event, now);
    return { frames, happened: happened.map(news), disconnect, elsewhere: elsewhere?.reason ?? null, queued: session.queued, wakeAt: session.wakeAt ?? null };
  });
}

function replayPatch({ view, patch }) {
  const before = JSON.stringify(view);
  try {
    const after = applyPatch(view, patch);
    return { after, untouched: JSON.stringify(view) === before };
  } catch (error) {
    return { error: error.name };
  }
}

function replayGateways(calls) {
  const gateways = new Gateways(["a", "b"], () => 0.5);
  return calls.map(([name, ...values]) => gateways[name](...values) ?? null);
}

function replayText([first, ...calls]) {
  const text = new LocalText(...first);
  return calls.map(([name, ...values]) => [text[name](...values) ?? null, text.text, text.settled]);
}

const result = {
  sessions: cases.sessions.map(replaySession),
  patches: cases.patches.map(replayPatch),
  gateways: cases.gateways.map(replayGateways),
  texts: cases.texts.map(replayText),
};
process.stdout.write(JSON.stringify(result));
