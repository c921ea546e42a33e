// How the cluster is: the verdict with its findings, rates, nodes and shards.

import { clearResults, form } from "./actions.js";
import { showBusy } from "./busy.js";
import { Chart } from "./charts.js";
import { ask, byId, complaint, duration, kindOf, make, more, percent, plural, put, rate, sign, size, state, step, table } from "./parts.js";

const SAMPLES_MAX = 300;
const SHARDS_FIRST = 12;
const SHARDS_MORE = 200;
const SHARDS_EVERY_MS = 3_000;
const CLOCK_BLUR_MS = 100;

const samples = [];
const charts = [
  new Chart("Calls per second", [
    { name: "served", of: (sample) => sample.calls, form: rate },
    { name: "rejected", of: (sample) => sample.refused, form: rate },
  ], 10, "rejected: no leader, no quorum or no capacity"),
  new Chart("Latency", [
    { name: "p50", of: (sample) => sample.p50_ms, form: duration },
    { name: "p99", of: (sample) => sample.p99_ms, form: duration },
  ], 10, "from a call's arrival at a node to its response"),
];
let status = null;
let shardsShown = SHARDS_FIRST;
let shardRequests = 0;
let offered = null; // the drain on offer: {node, undo}

const TITLES = {
  unreachable: "No node is reachable",
  refused: "The cluster has refused the dashboard's credentials",
};

const isDenied = () => status.reason === "PERMISSION_DENIED";

// Returns whether the findings have changed.
export function showStatus(now) {
  const before = status;
  status = now;
  document.body.toggleAttribute("data-changes", status.changes);
  document.body.toggleAttribute("data-named", status.named);
  showVerdict();
  byId("charts").hidden = status.state === "refused";
  byId("denied").hidden = !isDenied();
  for (const each of ["nodes", "busy", "shards"]) byId(each).closest("section").hidden = !status.reachable;
  const hasChanged = JSON.stringify(before?.findings) !== JSON.stringify(status.findings);
  if (status.reachable) {
    showNodes();
    showBusy(status.busy);
    if (before) clearOutdated(before);
    if (hasChanged) refreshShards();
  }
  return hasChanged;
}

function severity(problems) {
  if (isDenied()) return "note";
  if (!status.reachable || status.shards_unavailable.length) return "error";
  return status.healthy && !problems ? "healthy" : "warning";
}

function showVerdict() {
  const problems = status.findings.filter((each) => each.severity !== "note" && !each.consequence).length;
  const title = isDenied() ? "Only observers can see the cluster's status" : status.summary ?? TITLES[status.state];
  const word = severity(problems);
  document.title = isDenied() ? "moot dashboard" : `${problems ? `(${problems}) ` : ""}moot: ${status.state}`;
  byId("verdict").className = `verdict is-${kindOf(word)}`;
  put(byId("verdict-title"), [title, word], () => [sign(word), title]);
  const facts = status.reachable
    ? [`${status.nodes_alive} of ${plural(status.nodes_total, "node")}`, plural(status.shards_total, "shard"), status.tolerance, `cluster ${status.cluster_id.slice(0, 8)}`]
    : [];
  put(byId("verdict-facts"), facts, () => facts.join("  ·  "));
  put(byId("findings"), status.findings, () => status.findings.map(finding));
  put(byId("verdict-more"), problems, () => (problems ? `${plural(problems, "problem")}: show ${problems === 1 ? "it" : "them"}` : null));
}

// Removes the results of actions that the change from the status `before` has made untrue.
function clearOutdated(before) {
  const isServing = (each) => each.reachable && each.shards_unavailable.length === 0;
  if (isServing(status) && !isServing(before)) clearResults(document, "unreachable");
  if (!offered || !before.reachable) return;
  const conditions = (each) => each.nodes.map(condition).join();
  if (conditions(status) !== conditions(before)) clearResults(byId("node-change"), "refused");
  const isInEffect = (each) => each.nodes.some((node) => node.node_id === offered.node && drained(node) !== offered.undo);
  if (isInEffect(before) && !isInEffect(status)) clearResults(byId("node-change"), "done", "no");
}

const finding = (each) =>
  make("li", { className: `finding ${each.severity}`, "data-key": each.about }, each.consequence ? make("span", { className: "quiet" }, "so") : state(each.severity), make("div", {}, make("p", { className: "what" }, each.text), each.next.length ? step(each.next) : null));

export function addSamples(sent) {
  const newest = samples.at(-1)?.at_ms ?? 0;
  samples.push(...sent.filter((sample) => sample.at_ms > newest)); // each connection begins with all that the server has
  samples.splice(0, samples.length - SAMPLES_MAX);
  charts.forEach((chart) => chart.show(samples));
  if (status?.reachable) showNodes();
}

// The state of a local process is certain; what other nodes believe comes second.
function condition(node) {
  if (node.process && node.process !== "running") return node.process;
  if (node.cut) return "cut off";
  return node.state === "alive" && !["active", "unspecified"].includes(node.standing) ? node.standing : node.state;
}

function clock(ms) {
  if (ms === null) return null;
  return Math.abs(ms) < CLOCK_BLUR_MS ? "ok" : `${ms > 0 ? "+" : "−"}${duration(Math.abs(ms))}`;
}

const drained = (node) => node.standing === "draining";

function offerDrain(node, undo) {
  offered = { node, undo };
  const place = byId("node-change");
  const does = undo ? `Allow ${node} to lead again` : `Transfer all leaderships away from ${node}`;
  const close = () => {
    offered = null;
    put(place, null, () => []);
  };
  put(place, offered, () => [
    make("div", { className: "bar" }, make("h2", {}, `${undo ? "Undrain" : "Drain"} ${node}`), make("button", { type: "button", className: "end", onclick: close }, "Close")),
    form(undo ? "undrain" : "drain", does, () => ({ node }), []),
  ]);
  place.focus();
}

function showNodes() {
  const last = samples.at(-1);
  const rates = last?.nodes ?? {};
  const releases = new Set(status.nodes.map((node) => node.version));
  const pythons = new Set(status.nodes.map((node) => node.python_version).filter(Boolean));
  const labels = ["region", "zone"].filter((label) => status.nodes.some((node) => node.labels[label]));
  const number = { number: true };
  const work = Object.fromEntries(status.busy.nodes.map((each) => [each.name, each]));
  const lately = (field, shown) => (node) => (work[node.node_id] ? shown(work[node.node_id][field]) ?? "–" : null);
  const columns = [
    ["node", (node) => node.node_id],
    ["state", (node) => state(condition(node))],
    ["calls/s", (node) => rate(rates[node.node_id]?.calls), number],
    ["p99", (node) => (rates[node.node_id] ? duration(rates[node.node_id].p99_ms) ?? "–" : null), number],
    ["busy", lately("busy", percent), number],
    ["disk sync", lately("sync_ms", duration), number],
    ["packets resent", lately("resent", percent), number],
    ["leads", (node) => node.shards_led.toLocaleString("en"), number],
    ["replicas", (node) => node.replicas.toLocaleString("en"), number],
    ["disk free", (node) => size(node.disk_free_bytes), number],
    ["memory", (node) => size(node.memory_bytes), number],
    ["clock", (node) => clock(node.clock_ahead_ms), number],
    ["uptime", (node) => duration(node.uptime_ms), number],
    ["gateway", (node) => node.gateway_address],
    ["", (node) => make("button", { type: "button", className: "changes link", onclick: () => offerDrain(node.node_id, drained(node)) }, drained(node) ? "undrain" : "drain")],
  ];
  columns.splice(1, 0, ...labels.map((label) => [label, (node) => node.labels[label] ?? ""]));
  if (releases.size > 1) columns.push(["release", (node) => node.version]);
  if (pythons.size > 1) columns.push(["Python", (node) => node.python_version]);
  const silent = Object.entries(last?.silent ?? {});
  const shape = [status.nodes, rates, work, silent];
  put(byId("nodes"), shape, () => [
    table("Nodes", columns, status.nodes),
    ...[...new Set(silent.map(([, why]) => why))].map((why) => make("p", { className: "quiet" }, `no metrics from ${silent.filter(([, each]) => each === why).map(([node]) => node).join(", ")}: ${why}`)),
  ]);
  put(byId("routers"), status.routers, () => (status.routers.length === 0 ? [] : table("Routers", [
    ["router", (row) => row.name],
    ["gateway", (row) => row.gateway_address],
    ["release", (row) => row.version],
  ], status.routers)));
  put(byId("domains"), status.failure_domains, () => (status.failure_domains.length === 0 ? [] : table("Failure domains", [
    ["failure domain", (row) => `${row.label} ${row.name}`],
    ["nodes", (row) => row.nodes.join(" ")],
    ["impact of its loss", (row) => (row.may_be_lost ? state(row.impact) : make("span", {}, state("warning"), ` ${row.impact}`))],
  ], status.failure_domains)));
}

// shards

async function refreshShards() {
  const place = byId("shards");
  const mine = ++shardRequests;
  try {
    const found = await ask("shards", { find: byId("shards-find").value, limit: shardsShown });
    if (mine === shardRequests) showShards(place, found);
  } catch (error) {
    if (mine !== shardRequests) return;
    put(byId("shards-conditions"), null, () => []);
    put(place, error, () => complaint(error));
  }
}

function showShards(place, found) {
  put(byId("shards-conditions"), found.conditions, () => found.conditions.map((each) =>
    make("button", { type: "button", className: "chip", "data-key": each.condition, "aria-label": `Show shards: ${each.condition}`, onclick: () => search(each.condition) }, state(each.condition), ` ${each.count.toLocaleString("en")}`)));
  const rows = found.shards;
  const hidden = found.found - rows.length;
  put(place, [rows, found.found], () => [
    rows.length === 0 ? make("p", { className: "quiet" }, "No shard matches.") : table("Shards", [
      ["shard", (row) => String(row.shard)],
      ["condition", (row) => state(row.condition)],
      ["leader", (row) => row.leader ?? make("span", { className: "bad" }, "none")],
      ["replicas", (row) => row.replicas.map((each) => (each.role === "learner" ? `${each.node} (learner)` : each.node)).sort().join("  ")],
      ["share of keys", (row) => (row.shard === 0 ? "system" : `${row.keys_permille / 10}%`), { number: true }],
      ["log index", (row) => row.commit_index.toLocaleString("en"), { number: true }],
    ], rows),
    hidden > 0 ? more(`Show ${Math.min(hidden, SHARDS_MORE)} more of ${hidden.toLocaleString("en")}`, showMoreShards) : null,
  ]);
}

function showMoreShards() {
  shardsShown += SHARDS_MORE;
  refreshShards();
}

function search(text) {
  const input = byId("shards-find");
  input.value = input.value === text ? "" : text;
  refreshShards();
}

export function startCluster(isShown) {
  byId("charts").append(...charts.map((chart) => chart.element));
  byId("shards-find").addEventListener("input", refreshShards);
  const look = async () => {
    if (isShown() && status?.reachable) await refreshShards();
    setTimeout(look, status?.reachable ? SHARDS_EVERY_MS : 300);
  };
  look();
}
