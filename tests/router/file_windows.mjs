// Transfers a file of 8 MiB to and from a fake leader that is 100 ms away and accepts parts only in order.
import { clock, runUntil } from "./simulated_time.mjs";

const { upload, download } = await import(process.argv[2]);
const PART_BYTES = 256 * 1024;
const PARTS = 32;
const file = { size: PARTS * PART_BYTES, slice: () => ({ arrayBuffer: async () => new ArrayBuffer(3) }) };

async function transfer(work, { late = -1, partMs = 0 } = {}) {
  const seen = { stored: 0, begun: 0, flyingMax: 0 };
  let flying = 0;
  let freeMs = 0;
  async function submit(_, { read: { upload: part, blob } }) {
    seen.flyingMax = Math.max(seen.flyingMax, ++flying);
    const number = part?.offset / PART_BYTES;
    freeMs = Math.max(freeMs, clock.time) + (part?.data ? partMs : 0);
    const extraMs = number === late ? 500 : 0;
    if (extraMs) late = -1;
    await new Promise((resolve) => setTimeout(resolve, freeMs - clock.time + 100 + extraMs));
    flying--;
    if (blob) return { value: blob === "hash" ? { hash: blob, size: file.size } : { data: btoa(`${blob.slice(5)},`) } };
    if (number > seen.stored) throw { reason: "UPLOAD_LOST" };
    if (number === seen.stored && part.data) seen.stored++;
    if (part.offset === undefined) seen.begun++;
    return { value: { upload: part.id } };
  }

  const beganMs = clock.time;
  const tick = () => seen.result || setTimeout(tick, 100); // `runUntil` needs a timer
  tick();
  work({ client: { submit, markUnsaved() {} } }).then((result) => Object.assign(seen, { result, trips: (clock.time - beganMs) / 100 }));
  await runUntil(() => seen.result);
  return seen;
}

const progress = [];
const onProgress = (sent) => progress.push(sent / PART_BYTES);
const fast = await transfer((document) => upload(document, file));
const overtaken = await transfer((document) => upload(document, file, { onProgress }), { late: 10 });
const thin = await transfer((document) => upload(document, file), { partMs: 1000 });
const fetched = await transfer((document) => download(document, { hash: "hash" }));
console.log(JSON.stringify({ fast, overtaken, thin, progress, trips: fetched.trips, text: await fetched.result.text() }));
