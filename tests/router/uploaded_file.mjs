// Uploads a file as a page does, sends it, and reads it again. Arguments: the client, and an address.
const [client, url] = process.argv.slice(2);
const { connect } = await import(client);

const album = connect({ url, principal: "ann@acme" }).document("album/wall");
const file = new Blob([new Uint8Array(700_000).map((_, at) => at % 251)], { type: "video/mp4" });
const progress = [];
const picture = await album.upload(file, { onProgress: (sent, size) => progress.push([sent, size]) });
const hash = await album.send("hang", { picture });
const again = await album.blob({ hash });
const same = Buffer.compare(Buffer.from(await again.arrayBuffer()), Buffer.from(await file.arrayBuffer())) === 0;
const small = await album.upload(new Blob(["tea"], { type: "text/plain" }));
console.log(JSON.stringify({ progress, hash: hash === picture.hash, same, type: again.type, small }));
process.exit();
