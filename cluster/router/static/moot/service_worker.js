// A service worker that caches a document's page and static files so that the page opens offline. offline.js registers it.
//
// The strategy is network-first, so an online page is always current, and a resource that the node now rejects is evicted.
// Document data bypasses this cache, because offline.js stores it.

const CACHE = "moot";
const BYTES_MAX = 40 * 1024 * 1024; // disk.js has 10 MB more, for views
const PATIENCE_MS = 3000; // a network that takes longer may be none
const UNREACHABLE = [502, 503, 504]; // a proxy is there, and no node behind it
const REFUSED = [0, 401, 403, 404, 410]; // 0: leads to another page, such as that for logins

/** Whether a path is a static file at a space's host name. Paths of documents have at least three segments. */
const isHosted = (path) => self.registration.scope === `${location.origin}/` && /^\/((assets|static)\/.+|([^/]+\/)?[^/]+\.\w+)$/.test(path);
/** The files of a document, and those of nodes for pages. */
const isFile = ({ pathname }) => /^\/(-\/[\w-]+(\.min)?\.js|[^/]+\/[^/]+\/static\/.+)$/.test(pathname) || isHosted(pathname);
/** Whether somebody comes back from a login. The browser itself asks for that page, so that the node sees a link that is followed. */
const isAnswer = ({ searchParams: said }) => said.has("state") && (said.has("code") || said.has("error"));

self.addEventListener("install", () => self.skipWaiting());

self.addEventListener("fetch", (event) => {
  const { request } = event;
  const url = new URL(request.url);
  const isPage = request.destination === "document" && !isAnswer(url); // a frame of another site has to show the node that it is one
  const isKept = url.origin === location.origin && (request.mode === "navigate" ? isPage : isFile(url));
  if (isKept && request.method === "GET" && !request.headers.has("range")) event.respondWith(answer(event, request));
});

/** A page tells what it has loaded before this worker was there. */
self.addEventListener("message", (event) => {
  const page = event.source.url;
  const files = event.data.filter((url) => new URL(url).origin === location.origin && isFile(new URL(url)));
  const load = (url) => answer(event, new Request(url, { referrer: page })).catch(() => {});
  event.waitUntil(Promise.all([page, ...files].map(load)));
});

async function answer(event, request) {
  const cache = await caches.open(CACHE);
  const asked = fetch(request);
  const saved = asked.then((response) => keep(cache, request, response.clone())).catch(() => {});
  event.waitUntil(saved);
  const late = new Promise((resolve) => setTimeout(resolve, PATIENCE_MS));
  const response = await Promise.race([asked, late]).catch(() => {});
  if (response && !UNREACHABLE.includes(response.status)) return response;
  return (await cache.match(request, { ignoreVary: true })) ?? asked;
}

async function keep(cache, request, response) {
  if (REFUSED.includes(response.status)) await cache.delete(request, { ignoreVary: true });
  if (response.status !== 200 || (response.redirected && request.mode === "navigate")) return;
  const tag = response.headers.get("etag");
  const kept = tag && (await cache.match(request, { ignoreVary: true }));
  if (kept && kept.headers.get("etag") === tag) return;
  await cache.put(request, response);
  await limit(cache);
}

/** Drops what has not changed for the longest time if all is too large. */
async function limit(cache) {
  let size = 0;
  for (const request of (await cache.keys()).reverse()) {
    const response = await cache.match(request, { ignoreVary: true });
    size += Number(response?.headers.get("content-length"));
    if (size > BYTES_MAX) await cache.delete(request, { ignoreVary: true });
  }
}
