// A mock of an OpenAI-compatible server on loopback. It records its calls, and the last message of a request selects the response.

import { once } from "node:events";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";

const WORDS_MAX = 5000;

/** Each call has its `messages`, the `text` sent so far and `isAborted`. The prompt "long" streams until `isEnding` is set. */
export async function mockModel() {
  const calls = [];
  const server = createServer(async (request, response) => {
    const call = { messages: (await json(request)).messages, text: "" }, number = calls.push(call), { content } = call.messages.at(-1);
    if (content === "fail") return response.writeHead(400).end(JSON.stringify({ error: { message: "the key sk-1 is invalid" } }));
    const send = (delta, finish_reason = null) =>
      response.write(`data: ${JSON.stringify({ id: `${number}`, choices: [{ index: 0, delta, finish_reason }] })}\n\n`);
    response.writeHead(200, { "content-type": "text/event-stream" });
    if (content.startsWith("pay ") || content === "search") {
      const [name, cents] = content.split(" "), called = { name, arguments: JSON.stringify({ cents: cents && Number(cents) }) };
      send({ tool_calls: [{ index: 0, id: `call-${number}`, function: called }] }, "tool_calls");
      return response.end("data: [DONE]\n\n");
    }
    for (let word = 0; word < (content === "long" ? WORDS_MAX : 5) && !call.isEnding; word++) {
      if (response.destroyed) return void (call.isAborted = true);
      const piece = `${number}.${word}é🙂\n`; // like a real model, it never gives the same reply twice
      call.text += piece;
      send({ content: piece });
      await sleep(30);
    }
    send({}, "stop");
    response.end("data: [DONE]\n\n");
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  return { calls, url: `http://127.0.0.1:${server.address().port}` };
}
