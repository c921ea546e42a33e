// Pages that each add to a counter and watch it, until stdin closes. Arguments: the client, an address, a token and the number of
// pages. A failed message ends the process. Writes how many messages each page sent, once its view shows all of them.
import { setTimeout as sleep } from "node:timers/promises";

const [client, url, token, pages] = process.argv.slice(2);
const { connect } = await import(client);
let isOver = false;
process.stdin.on("end", () => (isOver = true)).resume();

async function page(_, number) {
  const counter = connect({ url, token: () => token }).document(`hits/page-${number}`);
  let sent = 0;
  let seen;
  counter.subscribe((view) => (seen = view?.total));
  do {
    const total = await counter.send("add");
    if (total !== ++sent) throw new Error(`message ${sent} of page ${number} returned ${total}`);
    await sleep(100);
  } while (!isOver);
  while (seen !== sent) await sleep(20);
  return sent;
}

console.log(JSON.stringify(await Promise.all(Array.from({ length: Number(pages) }, page))));
process.exit();
