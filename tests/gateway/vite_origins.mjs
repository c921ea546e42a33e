// Prints the origins with which the plugin for Vite passes on requests. Arguments: the plugin, and the origins of pages.
import { EventEmitter } from "node:events";

const [plugin, ...origins] = process.argv.slice(2);
const { server } = await (await import(plugin)).default().config({}, { command: "serve" });
const proxy = new EventEmitter();
server.proxy["^/-/"].configure(proxy);
const passed = (kind, origin) => {
  const headers = { host: "localhost:5173", origin };
  proxy.emit(kind, { setHeader: (name, value) => (headers[name] = value) }, { headers: { ...headers } });
  return headers.origin;
};
console.log(JSON.stringify(["proxyReq", "proxyReqWs"].map((kind) => origins.map((origin) => passed(kind, origin)))));
process.exit();
