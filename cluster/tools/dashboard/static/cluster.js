// How the cluster is: the verdict with its findings, rates, nodes and shards.

import { form } from "/actions.js";
import { showBusy } from "/busy.js";
import { Chart } from "/charts.js";
import { ask, byId, complaint, duration, make, percent, plural, put, rate, sign, size, state, step, table } from "/parts.js";

const SAMPLES_MAX = 300;
const SHARDS_FIRST = 12;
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

const TITLES = {
  unreachable: "No node is reachable",
  refused: "You do not have permission to view the cluster status",
};

export function showStatus(now) {
  status = now;
  document.body.toggleAttribute("data-changes", status.changes);
  document.body.toggleAttribute("data-named", status.named);
  const problems = status.findings.filter((each) => each.severity !== "note" && !each.consequence).length;
  const title = status.summary ?? TITLES[status.state];
  const kind = !status.reachable || status.shards_unavailable.length ? "bad" : status.healthy && !problems ? "good" : "warn";
  document.title = `${problems ? `(${problems}) ` : ""}moot: ${status.state}`;
  byId("verdict").className = `verdict is-${kind}`;
  put(byId("verdict-title"), [title, kind], () => [sign({ bad: "error", warn: "warning", good: "healthy" }[kind]), title]);
  const facts = status.reachable
    ? [`${status.nodes_alive} of ${plural(status.nodes_total, "node")}`, plural(status.shards_total, "shard"), status.tolerance, `cluster ${status.cluster_id.slice(0, 8)}`]
    : [];
  byId("verdict-facts").textContent = facts.join("  ·  ");
  const before = byId("findings").dataset.shape;
  put(byId("findings"), status.findings, () => status.findings.map(finding));
  if (before !== byId("findings").dataset.shape && status.reachable) refreshShards();
  byId("verdict-more").textContent = problems ? `${plural(problems, "problem")}: show ${problems === 1 ? "it" : "them"}` : "";
  for (const each of ["nodes", "busy", "shards"]) byId(each).closest("section").hidden = !status.reachable; // what was is not what is
  if (!status.reachable) return;
  showNodes();
  showBusy(status.busy);
}

const finding = (each) =>
  make("li", { className: `finding ${each.severity}` }, each.consequence ? make("span", { className: "quiet" }, "so") : state(each.severity), make("div", {}, make("p", { className: "what" }, each.text), each.next.length ? step(each.next) : null));

export function addSamples(more) {
  samples.push(...more);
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

function offerDrain(node) {
  const { node_id } = node;
  const does = drained(node) ? `Allow ${node_id} to lead again` : `Transfer all leaderships away from ${node_id}`;
  const close = make("button", { type: "button", className: "end", onclick: () => byId("node-change").replaceChildren() }, "Close");
  byId("node-change").replaceChildren(make("div", { className: "bar" }, make("h3", {}, node_id), close), form(drained(node) ? "undrain" : "drain", does, () => ({ node: node_id }), []));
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
    ["", (node) => make("button", { type: "button", className: "changes link", onclick: () => offerDrain(node) }, drained(node) ? "undrain" : "drain")],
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
  const wanted = byId("shards-find").value;
  try {
    const found = await ask("shards", { find: wanted.trim() });
    if (wanted === byId("shards-find").value) showShards(place, found); // or somebody types on
  } catch (error) {
    put(place, error, () => complaint(error));
  }
}

function showShards(place, found) {
  put(byId("shards-conditions"), found.conditions, () => found.conditions.map((each) =>
    make("button", { type: "button", className: "chip", "aria-label": `Show shards: ${each.condition}`, onclick: () => search(each.condition) }, state(each.condition), ` ${each.count.toLocaleString("en")}`)));
  const rows = found.shards.slice(0, shardsShown);
  put(place, [rows, found.found], () => [
    rows.length === 0 ? make("p", { className: "quiet" }, "No shard matches.") : table("Shards", [
      ["shard", (row) => String(row.shard)],
      ["condition", (row) => state(row.condition)],
      ["leader", (row) => row.leader ?? make("span", { className: "bad" }, "none")],
      ["replicas", (row) => row.replicas.map((each) => (each.role === "learner" ? `${each.node} (learner)` : each.node)).sort().join("  ")],
      ["share of keys", (row) => (row.shard === 0 ? "system" : `${row.keys_permille / 10}%`), { number: true }],
      ["log index", (row) => row.commit_index.toLocaleString("en"), { number: true }],
    ], rows),
    more(found),
  ]);
}

function more(found) {
  const hidden = found.shards.length - shardsShown;
  if (hidden > 0) return make("button", { type: "button", className: "more", onclick: () => { shardsShown = found.shards.length; refreshShards(); } }, `Show ${hidden} more`);
  return make("p", { className: "quiet" }, found.found > found.shards.length ? `and ${plural(found.found - found.shards.length, "more shard")}: search by ID or node` : "");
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
