// File uploads and downloads. Files larger than 256 KiB are transferred in chunks. The client loads this module as soon as it
// connects, because the node that served the page may be down by the time the module is needed.

const PART_BYTES = 256 * 1024;
const ATTEMPTS_MAX = 5; // each time the leader of the document died

async function base64(part) {
  const bytes = new Uint8Array(await part.arrayBuffer());
  if (bytes.toBase64) return bytes.toBase64();
  let text = "";
  for (let at = 0; at < bytes.length; at += 8192) text += String.fromCharCode.apply(null, bytes.subarray(at, at + 8192));
  return btoa(text);
}

/** A loop, because `Uint8Array.from` with a function takes twenty times as long. */
function bytesOf(data) {
  if (Uint8Array.fromBase64) return Uint8Array.fromBase64(data);
  const text = atob(data);
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at++) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** Two parts are under way at a time: while the cluster stores one, the next one travels. More would hold up other messages.
 * If both fail, only the first failure is told. */
function started(part) {
  part.catch(() => {});
  return part;
}

/** Uploads a file and returns the message parameter that references it. */
export async function upload(document, file, { onProgress = () => {} } = {}) {
  const media_type = file.type || "application/octet-stream";
  if (file.size <= PART_BYTES) return { data: await base64(file), media_type };
  for (let attempt = 1; ; attempt++) {
    try {
      return { ...(await bring(document, file, onProgress)), media_type };
    } catch (error) {
      if (error.reason !== "UPLOAD_LOST" || attempt === ATTEMPTS_MAX) throw error;
    }
  }
}

async function bring(document, file, onProgress) {
  const { size } = file;
  const id = Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  const send = async (part) => (await document.client.submit(document, { read: { upload: { id, size, ...part } } })).value;
  if ((await send({})).upload !== id) throw new Error("cannot upload a file larger than 256 KiB: the node runs a release before 0.3");
  onProgress(0, size);
  let last;
  for (let offset = 0; offset < size; offset += PART_BYTES) {
    const end = Math.min(offset + PART_BYTES, size);
    const data = await base64(file.slice(offset, end));
    const part = started(send({ offset, data }).then(() => onProgress(end, size)));
    await last;
    last = part;
  }
  await last;
  return send({ offset: size });
}

/** Downloads the file for a blob reference in the view. Large files are stored outside the document and fetched in chunks. */
export async function download(document, reference) {
  const read = async (blob) => (await document.client.submit(document, { read: { blob, arguments: document.arguments } })).value;
  const { data, hash, size, media_type } = await read(reference.hash);
  const parts = data === undefined ? [] : [bytesOf(data)];
  for (let part = 1; data === undefined && part <= Math.ceil(size / PART_BYTES); part++) {
    parts.push(started(read(`${hash}/${part}`).then((value) => bytesOf(value.data))));
    await parts.at(-2);
  }
  return new Blob(await Promise.all(parts), { type: media_type });
}
