// Prints the origins with which the plugin for Vite passes on requests, the errors of its proxy that Vite may print, and where
// it leads browsers.
// Arguments: the plugin, and the origins of pages.
import { EventEmitter } from "node:events";

const [plugin, ...origins] = process.argv.slice(2);
const made = (await import(plugin)).default();
const { server } = await made.config({}, { command: "serve" });
const proxy = new EventEmitter();
server.proxy["^/-/"].configure(proxy);
const passed = (kind, origin) => {
  const headers = { host: "localhost:5173", origin };
  proxy.emit(kind, { setHeader: (name, value) => (headers[name] = value) }, { headers: { ...headers } }, new EventEmitter());
  return headers.origin;
};
const printed = [];
const logger = { error: (text) => printed.push(text) };
made.configResolved({ logger });
const socket = new EventEmitter();
proxy.emit("proxyReqWs", {}, { headers: { host: "localhost:5173" } }, socket);
for (const [source, code] of [[socket, "EPIPE"], [proxy, "ECONNRESET"], [proxy, "EMFILE"], [undefined, "ECONNREFUSED"]]) {
  const error = Object.assign(new Error(), { code });
  source?.emit("error", error);
  logger.error(code, { error });
}
let serve;
made.configureServer({ middlewares: { use: (middleware) => (serve = middleware) } });
const led = [];
const response = { writeHead: (status, { location }) => ({ end: () => led.push(location) }) };
for (const url of ["/", "/?as=ben", "/main.ts?t=1"]) serve({ url }, response, () => led.push(url));
console.log(JSON.stringify({ printed, led, origins: ["proxyReq", "proxyReqWs"].map((kind) => origins.map((origin) => passed(kind, origin))) }));
process.exit();
