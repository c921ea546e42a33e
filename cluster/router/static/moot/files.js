// File uploads and downloads. Files larger than 256 KiB are transferred in chunks. The client loads this module as soon as it
// connects, because the node that served the page may be down by the time the module is needed.

const PART_BYTES = 256 * 1024;
const WINDOW_PARTS_MAX = 24;
const ATTEMPTS_MAX = 5; // each time the leader of the document died
// The media types that a browser cannot run as a page. It guesses the type of any other file, and so might run it.
const INERT = /^((image|audio|video|font)\/(?![^;]*xml)[\w.-]+|text\/(plain|csv|markdown)|application\/(json|pdf|zip))(;[^,]*)?$/;

async function base64(part) {
  const bytes = new Uint8Array(await part.arrayBuffer());
  if (bytes.toBase64) return bytes.toBase64();
  if (globalThis.Buffer?.from) return globalThis.Buffer.from(bytes.buffer).toString("base64");
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode.apply(null, bytes.subarray(at, at + 8192));
  return btoa(text);
}

/** A loop, because `Uint8Array.from` with a function takes twenty times as long. */
function bytesOf(data) {
  if (Uint8Array.fromBase64) return Uint8Array.fromBase64(data);
  if (globalThis.Buffer?.from) return globalThis.Buffer.from(data, "base64");
  const text = atob(data);
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** Transfers `count` parts within a window, and passes the responses to `take` in order. `prepare(number)` resolves to a function
 * that sends a part. The window is three times what arrives per round trip, so a thin link stays free for other messages. */
async function pipeline(count, roundTripMs, prepare, take) {
  let calls = [];
  let allowed = 2; // while the cluster stores one part, the next one travels
  let allowedMax = WINDOW_PARTS_MAX;
  for (let done = 0; done < count; ) {
    while (calls.length < allowed && done + calls.length < count) {
      const send = await prepare(done + calls.length);
      const response = send();
      response.catch(() => {}); // only the first failure is reported
      if (calls.length) calls[0].isAlone = false;
      calls.push({ response, sentMs: performance.now(), doneBefore: done, isAlone: !calls.length });
    }
    const { response, sentMs, doneBefore, isAlone } = calls[0];
    let value;
    try {
      value = await response;
    } catch (error) {
      // A leader rejects a part that has overtaken an earlier one, but keeps the upload. The part is then repeated alone.
      if (isAlone || error.reason !== "UPLOAD_LOST") throw error;
      await Promise.allSettled(calls.map((call) => call.response));
      calls = [];
      allowed = 1;
      allowedMax /= 2; // this bounds the bytes that are sent in vain
      continue;
    }
    calls.shift();
    take(value, ++done);
    const tookMs = Math.max(performance.now() - sentMs, 1);
    roundTripMs = Math.min(roundTripMs, tookMs);
    allowed = Math.min(Math.max((3 * (done - doneBefore) * roundTripMs) / tookMs, 2), allowedMax);
  }
}

/** Uploads a file and returns the message parameter that references it. */
export async function upload(document, file, { onProgress = () => {} } = {}) {
  const media_type = file.type || "application/octet-stream";
  if (file.size <= PART_BYTES) return { data: await base64(file), media_type };
  const transfer = {}; // the same file may be uploaded twice at once
  for (let attempt = 1; ; attempt++) {
    document.client.markUnsaved(transfer, "saving");
    try {
      return { ...(await bring(document, file, onProgress)), media_type };
    } catch (error) {
      if (error.reason !== "UPLOAD_LOST" || attempt === ATTEMPTS_MAX) throw error;
    } finally {
      document.client.markUnsaved(transfer, false);
    }
  }
}

async function bring(document, file, onProgress) {
  const { size } = file;
  const id = Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  const send = async (part) => (await document.client.submit(document, { read: { upload: { id, size, ...part } } })).value;
  const beganMs = performance.now();
  await send({});
  onProgress(0, size);
  const prepare = async (number) => {
    const offset = number * PART_BYTES;
    const data = await base64(file.slice(offset, offset + PART_BYTES));
    return () => send({ offset, data });
  };
  const report = (_, done) => onProgress(Math.min(done * PART_BYTES, size), size);
  await pipeline(Math.ceil(size / PART_BYTES), performance.now() - beganMs, prepare, report);
  return send({ offset: size });
}

/** Downloads the file for a blob reference in the view. Large files are stored outside the document and fetched in chunks. */
export async function download(document, reference) {
  const read = async (blob) => (await document.client.submit(document, { read: { blob, arguments: document.arguments } })).value;
  const beganMs = performance.now();
  const { data, hash, size, media_type } = await read(reference.hash);
  // An object URL has the origin of the page, and the uploader chose the type.
  const type = INERT.test(media_type) ? media_type : "application/octet-stream";
  if (data !== undefined) return new Blob([bytesOf(data)], { type });
  const parts = [];
  const prepare = (number) => () => read(`${hash}/${number + 1}`);
  await pipeline(Math.ceil(size / PART_BYTES), performance.now() - beganMs, prepare, (value) => parts.push(bytesOf(value.data)));
  return new Blob(parts, { type });
}
