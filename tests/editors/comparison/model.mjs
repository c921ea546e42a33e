// A mock model on loopback, and the provider through which `streamText` calls it. Both speak the SDK's stream parts, one per line.

import { once } from "node:events";
import { createServer, request } from "node:http";
import { json } from "node:stream/consumers";

/** Serves `handle(name, body, response)` for each `POST /name`, and returns the port. */
export async function listen(handle) {
  const server = createServer(async (incoming, response) => handle(incoming.url.slice(1), await json(incoming), response));
  server.keepAliveTimeout = 0; // a busy client could otherwise reuse a connection that the server is closing
  await once(server.listen(0, "127.0.0.1"), "listening");
  return server.address().port;
}

export const lineOf = (value) => `${JSON.stringify(value)}\n`;

const isBlank = (part) => part.type === "text" && part.text === "";

/** Answers a prompt with the next step of an agent's turn, and records it. */
export function respond(agent, prompt, response) {
  const { steps, fault } = agent.turn, index = agent.prompts.push(prompt) - 1, kind = fault?.step === index && !fault.call && fault.kind;
  if (prompt.some(({ content }) => content.length === 0 || content.every(isBlank))) {
    agent.rejected.push(prompt);
    return response.writeHead(400).end();
  }
  if (kind === "refusal" || index >= steps.length) return response.writeHead(500).end();
  response.write(steps[index].parts.map(lineOf).join(""));
  if (!kind || ["error", "length", "unfinished"].includes(kind)) response.end();
  else agent.disconnect = () => response.destroy();
}

/** onPart: called with each part that the provider passes on. */
export function provider(url, onPart) {
  async function* partsOf(response, signal) {
    let rest = "";
    try {
      for await (const text of response.setEncoding("utf8")) {
        const lines = (rest + text).split("\n");
        rest = lines.pop();
        for (const part of lines.map((line) => JSON.parse(line))) {
          yield part;
          onPart(part);
        }
      }
    } catch (error) {
      throw signal.reason ?? error; // as `fetch` does
    }
  }
  async function doStream({ prompt, abortSignal: signal }) {
    const [response] = await once(request(url, { method: "POST", signal }).on("error", () => {}).end(JSON.stringify(prompt)), "response");
    if (response.statusCode === 200) return { stream: ReadableStream.from(partsOf(response, signal)) };
    response.resume();
    throw new Error(`The model answered with ${response.statusCode}.`);
  }
  return { specificationVersion: "v3", provider: "mock", modelId: "mock", supportedUrls: {}, doStream };
}
