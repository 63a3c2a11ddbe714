// The overview: the cluster, its history, its hot keys and its recent events.

const SHARDS_SHOWN = 100; // rows of a long list
const CHART_WIDTHS_S = [120, 600, 1_800, 3_600]; // the first that has all points
const GAP_S = 35; // points that are further apart are not joined
const HISTORY_EVERY_MS = 10_000;
const LISTS_EVERY_MS = 4_000; // hot keys and recent events
const STREAM_EVERY_MS = 2_000; // also of the headline
const OLD_POINT_S = 25; // a chart whose last point is older has missed some

const colours = new Map(); // by node
let shards = new Map(); // by number, in the order of tables and ranges
let chosen = null; // the shard of the key that was located
let events = null;
let silenceTimer = null;
let problemCount = 0;
let shownProblems = 0; // their count while it is current, and "?" otherwise
let headline = null;
let placement = {}; // the `table` and the `key` that the address names

const clusterPart = new Part([...document.querySelectorAll(".of-stream")], showProblemCount);
const headlinePart = new Part([], showHeadline);
const keyPart = new Part([$("found")]);

const rangeText = range => range.trim() === ".." ? "all keys" : range;
const atLeast = (value, text, isPartial) => !isPartial ? text : value ? `≥ ${text}` : "unknown";
const without = missing => missing.length ? `, without ${missing.join(", ")}` : "";
const keyCount = row => (row.keys_estimated && row.keys != null ? "~" : "") + number(row.keys);
const latencyCell = (node, name) => node[name] != null && node.old.includes(name) ? [`was ${milliseconds(node[name])}`, "quiet"] : [milliseconds(node[name]), ""];
const stateCell = (state, conditions = []) => [[state, ...conditions].join(", "), state !== "up" || conditions.length ? "state bad" : "state good"];

function showSummary({totals, warnings, gathered, role, backup_ages_s, nodes, coordinators, gateways, has_all_gateways, has_all_tasks, operators}) {
  $("cluster").textContent = `cluster ${totals.cluster}`;
  showWarnings(warnings);
  $("tasks-unknown").hidden = has_all_tasks !== false;
  nodes.sort((one, other) => byName(one.id, other.id));
  for (const node of nodes) if (!colours.has(node.id)) colours.set(node.id, `hsl(${Math.round(colours.size * 222.5 + 215) % 360} 55% 55%)`);
  const sum = (name, format) => atLeast(totals[name], format(totals[name]), nodes.some(node => !node.answers));
  pairs($("totals"), [
    ["nodes up", `${nodes.filter(node => node.state === "up" && node.answers).length} of ${nodes.length}`], ["tables", number(totals.tables)],
    ["shards", number(totals.shards)], ["keys", atLeast(totals.keys, keyCount(totals), totals.shards_not_counted)],
    ["disk", sum("disk_bytes", bytes)], ["memory", sum("memory_bytes", bytes)],
    ...role ? [] : backupFigures(backup_ages_s),
  ]);
  const slowest = name => {
    const measured = nodes.filter(node => node[name] != null), current = measured.filter(node => !node.old.includes(name));
    const node = (current.length ? current : measured).sort((one, other) => other[name] - one[name])[0];
    return node ? latencyCell(node, name)[0] : "–";
  };
  $("reads").textContent = sum("reads_per_s", number);
  $("writes").textContent = sum("writes_per_s", number);
  $("read-p99").textContent = slowest("read_p99_ms");
  $("write-p99").textContent = slowest("write_p99_ms");
  showNodes(nodes);
  $("gathered").hidden = $("ring-gathered").hidden = !gathered.length;
  $("why-gathered").textContent = gathered.join("; ");
  showProcesses(coordinators, gateways);
  $("gateways-unknown").hidden = has_all_gateways || Boolean(role);
  $("gateways-silent").hidden = !role;
  showOperators(operators);
}

/** `ages` has the seconds since the last backup of each kind. It is null while no leading coordinator answers. */
function backupFigures(ages) {
  const age = kind => !ages ? "unknown" : ages[kind] == null ? "none" : `${duration(ages[kind])} ago`;
  const hasNewerPart = ages?.partial != null && ages.partial < (ages.full ?? Infinity);
  const part = hasNewerPart && element("small", `some tables: ${age("partial")}`, "quiet");
  return [["last backup", element("span", [age("full"), part], "", {id: "last-backup"})], ["last point", element("span", age("continuous"), "", {id: "last-point"})]];
}

function showWarnings(warnings) {
  const list = $("warnings").querySelector("ul");
  if (list.textContent !== warnings.join("")) list.replaceChildren(...warnings.map(text => element("li", text)));
  $("warnings").hidden = !warnings.length;
  problemCount = warnings.length;
}

/** The header and the title show the count of problems on each page, but only while it is current. */
function showProblemCount(state) {
  shownProblems = state === "current" ? problemCount : ["old", "missing"].includes(state) && !document.hidden ? "?" : 0;
  Object.assign($("problems"), {textContent: shownProblems, hidden: !shownProblems});
  document.title = shownProblems ? `(${shownProblems}) zkv` : "zkv";
}

/** The first line is green only while the cluster serves, and no problem is known. */
function showHeadline(state, age, cause) {
  const problems = shownProblems > 0 && headline?.level === "good" && {text: `${headline.text}, with ${counted(shownProblems, "problem")}`, level: "notable"};
  const {text, level} =
    state === "old" ? {text: `The cluster's state is unknown: the last answer is ${age} old.`, level: "bad"}
    : state === "missing" ? {text: `The cluster's state is unknown. ${cause}`, level: "bad"}
    : problems || headline || {text: "Connecting…", level: "quiet"};
  if ($("headline").textContent !== text || $("headline").className !== level) Object.assign($("headline"), {textContent: text, className: level});
}

async function readHistory(get) {
  const answer = await get("console/history"), age_s = -(answer.points?.at(-1)?.[0] ?? 0);
  return age_s > OLD_POINT_S ? {...answer, age_s} : answer;
}

function showHistory({points}) {
  drawChart($("rates"), points, 1, 2);
  drawChart($("latencies"), points, 3, 4);
}

/** A point is a list: seconds from now, then values. `first` and `second` are places in it. A value that was not measured is null. */
function drawChart(chart, points, first, second) {
  const highest = Math.max(1, ...points.flatMap(point => [point[first], point[second]]));
  const top = [1, 2, 4, 6, 8, 10].map(digit => digit * 10 ** Math.floor(Math.log10(highest))).find(one => one >= highest);
  const width = CHART_WIDTHS_S.find(one => one >= -(points[0]?.[0] ?? 0)) ?? CHART_WIDTHS_S.at(-1);
  const line = place => points.map((point, at) => {
    if (point[place] === null) return "";
    const xy = `${(600 + 600 * point[0] / width).toFixed(1)},${(99 - 98 * point[place] / top).toFixed(1)}`;
    return points[at - 1]?.[place] != null && point[0] - points[at - 1][0] < GAP_S ? `L${xy}` : `M${xy}h0`;
  }).join("");
  const svg = drawn("svg", {viewBox: "0 0 600 100", preserveAspectRatio: "none"});
  svg.append(drawn("path", {class: "first", d: line(first)}), drawn("path", {class: "second", d: line(second)}));
  const labels = texts => element("div", texts.map(text => element("span", text)));
  chart.replaceChildren(labels([top, top / 2, 0].map(rounded.format)), svg, labels([`${width / 60} min ago`, `${width / 120} min ago`, "now"]));
}

function showLoad({load, missing}) {
  const names = ["user", "host", "program", "table", "protocol"].map(name => [name, row => row[name] || null]);
  fill($("load"), [
    ...names, ["share", row => `${number(100 * row.share)} %`, "number"],
    ["requests/s", row => rounded.format(row.requests_per_s), "number"], ["bytes/s", row => bytes(row.bytes_per_s), "number"],
    ["busy", row => row.busy_s_per_s.toFixed(2), "number"], ["delayed", row => row.delayed_s_per_s.toFixed(2), "number"],
  ], load, missing.length ? "The processes that answer report no request." : "No client has sent a request.");
  $("load-note").textContent = `in 10 s${without(missing)}`;
}

function showHotKeys({keys, missing}) {
  $("hot-note").textContent = `sampled by the nodes in 10 s${without(missing)}`;
  fill($("hot"), [
    ["key", row => row.shell_label ?? row.label ?? row.name, "stored"], ["in", row => (row.kind === "redis" ? "Redis " : "") + sourceLabel(row)],
    ["requests/s", row => `≈ ${rounded.format(row.per_s)}`, "number"],
  ], keys, missing.length ? "No key stands out on the nodes that answer." : "No key stands out.");
  keys.forEach((row, at) => {
    const place = $("hot").tBodies[0].rows[at].cells[0];
    const link = place.querySelector("a") ?? element("a", place.textContent);
    link.href = dataLink(row);
    if (!link.isConnected) place.replaceChildren(link);
  });
}

/** The local time of a moment so many seconds ago, with its date if that is not today. */
function timeAgo(seconds) {
  const at = new Date(Date.now() - 1_000 * seconds), time = at.toLocaleTimeString("en-GB");
  return at.toDateString() === new Date().toDateString() ? time : `${at.toLocaleDateString("en-GB", {day: "numeric", month: "short"})} ${time}`;
}

function showRecentEvents(answer) {
  $("events-since").textContent = `known to this gateway since ${timeAgo(answer.known_s)}, ${duration(Math.round(answer.known_s))} ago`;
  fill($("events"), [
    ["noticed", row => `${duration(Math.round(row.age_s))} ago`, "number quiet"], ["kind", row => row.kind], ["table", row => row.table || null],
    ["event", row => [row.text, row.is_problem ? "bad" : ""], "wide"],
  ], answer.events, "Nothing has happened in this time.");
  answer.events.forEach((row, at) => { $("events").tBodies[0].rows[at].cells[0].title = timeAgo(row.age_s); });
}

function showProcesses(coordinators, gateways) {
  fill($("coordinators"), [
    ["coordinator", row => row.id], ["state", row => stateCell(row.state)], ["role", row => row.role], ["address", row => row.address],
    ["version", row => row.version], ["up for", row => duration(row.uptime_s), "number"],
  ], coordinators, "No coordinator is known.");
  fill($("gateways"), [
    ["gateway", row => row.id], ["state", row => stateCell(row.state)], ["serves", row => Object.keys(row.addresses).join(", ")],
    ["version", row => row.version], ["clients", row => number(row.connections), "number"], ["up for", row => duration(row.uptime_s), "number"],
  ], gateways, "No gateway has reported.");
}

function showNodes(nodes) {
  fill($("nodes"), [
    ["node", row => row.id],
    ["state", row => stateCell(row.state, row.conditions)],
    ["address", row => row.address], ["zone", row => row.zone || null],
    ["leads", row => number(row.leaders), "number"], ["replicas", row => number(row.shards), "number"],
    ["reads/s", row => number(row.reads_per_s), "number"], ["writes/s", row => number(row.writes_per_s), "number"],
    ["read p99 ms", row => latencyCell(row, "read_p99_ms"), "number"], ["write p99 ms", row => latencyCell(row, "write_p99_ms"), "number"],
    ["flush p99 ms", row => latencyCell(row, "flush_p99_ms"), "number"], ["data", row => bytes(row.disk_bytes), "number"],
    ["free disk", row => bytes(row.disk_free_bytes), "number"], ["memory", row => bytes(row.memory_bytes), "number"],
  ], nodes, "no nodes");
}

function showOperators(operators) {
  $("running").hidden = !operators.length;
  fill($("operators"), [
    ["change", row => row.kind], ["shard", row => String(row.shard)], ["from", row => row.from], ["to", row => row.to], ["step", row => row.step],
    ["copied", row => row.of ? `${bytes(row.bytes)} of ${bytes(row.of)}` : null], ["reason", row => row.why],
  ], operators);
}

// Shards --------------------------------------------------------------------------------------------------------------

const isIncomplete = row => !row.leader || row.live < row.wanted;

function showShards() {
  const words = $("shard-filter").value.toLowerCase().split(/\s+/).filter(Boolean);
  const fits = row => words.every(word => /^\d+$/.test(word)
    ? String(row.shard) === word : [row.table, ...row.replicas].some(name => name.toLowerCase().includes(word)));
  const found = [...shards.values()].filter(fits);
  found.sort((one, other) => isIncomplete(other) - isIncomplete(one)); // the others keep their order
  fill($("shards"), [
    ["shard", row => String(row.shard)], ["table", row => row.table], ["range", row => rangeText(row.range)],
    ["leader", row => row.leader ?? ["none", "bad"]],
    ["replicas", row => row.replicas.join(", ")], ["up", row => [`${row.live} of ${row.wanted}`, row.live < row.wanted ? "bad" : ""]],
    ["keys", keyCount, "number"],
  ], found.slice(0, SHARDS_SHOWN), "no shard fits the filter");
  $("shown").textContent = found.length > SHARDS_SHOWN ? `The first ${SHARDS_SHOWN} of ${number(found.length)} shards.` : "";
}

function showTables() {
  const names = [...new Set([...shards.values()].map(row => row.table))];
  $("table").replaceChildren(...names.map(name => element("option", name)));
  $("table").value = [placement.table, "default", names[0]].find(name => names.includes(name)) ?? "";
}

/** A hash table is a ring, and a range table is a row from the first key to the last. */
function showRing() {
  const own = [...shards.values()].filter(row => row.table === $("table").value);
  const isRing = own.some(row => row.share !== null);
  let from = 0;
  $("ring").setAttribute("viewBox", isRing ? "-102 -102 204 204" : "0 -2 204 34");
  $("ring").replaceChildren(...own.map(row => {
    const to = from + (isRing ? row.share : 1 / own.length);
    const shape = drawn("path", {d: isRing ? arc(from, to) : `M${204 * from},0H${204 * to}V30H${204 * from}Z`, fill: colours.get(row.leader) ?? "var(--text)"});
    if (own.length <= 256) shape.setAttribute("stroke", "var(--panel)");
    if (row.shard === chosen) shape.setAttribute("class", "chosen");
    const title = drawn("title", {});
    title.textContent = `shard ${row.shard}, ${rangeText(row.range)}, leader: ${row.leader ?? "none"}`;
    shape.append(title);
    from = to;
    return shape;
  }));
  $("ring").append(...$("ring").querySelectorAll(".chosen")); // above its neighbours
  const counts = new Map();
  for (const {leader} of own) counts.set(leader, (counts.get(leader) ?? 0) + 1);
  $("legend").replaceChildren(...[...counts].sort(([one], [other]) => byName(one ?? "", other ?? "")).map(([node, led]) => {
    const [line, mark] = [element("li"), element("i")];
    mark.style.background = colours.get(node) ?? "var(--text)";
    line.append(mark, `${node ?? "no leader"}: ${led}`);
    return line;
  }));
}

function arc(from, to) {
  const at = (turn, radius) => `${(radius * Math.sin(2 * Math.PI * turn)).toFixed(2)},${(-radius * Math.cos(2 * Math.PI * turn)).toFixed(2)}`;
  const end = Math.min(to, from + 0.9999), far = end - from > 0.5 ? 1 : 0;
  return `M${at(from, 100)}A100,100 0 ${far} 1 ${at(end, 100)}L${at(end, 62)}A62,62 0 ${far} 0 ${at(from, 62)}Z`;
}

// One key -------------------------------------------------------------------------------------------------------------

function locate() {
  const table = placement.table ?? "default", {key} = placement;
  chosen = null;
  showRing();
  if (!key) return keyPart.end();
  keyPart.load(get => get("cluster/key", {table, key}), place => showLocation(table, key, place));
}

function showLocation(table, key, place) {
  chosen = place.shard;
  showRing();
  const facts = element("dl");
  pairs(facts, [["leader", place.leader ?? "none"], ["replicas", place.replicas.join(", ")], ["shard", `${place.shard}, ${rangeText(place.range)}`]]);
  $("found").replaceChildren(facts, element("details", [element("summary", "Why there?"), element("ul", place.why.map(text => element("li", text)))]));
  if (place.has_rows) $("found").append(element("a", "Open the row", "", {href: dataLink({kind: "rows", source: table, search: key, name: key})}));
}

// The stream ----------------------------------------------------------------------------------------------------------

/** A hidden page has no stream: a browser allows six connections to a gateway, for all pages together. */
function connect(delayMs = 0) {
  events?.close();
  clearTimeout(silenceTimer);
  if (document.hidden) return;
  if (delayMs) return silenceTimer = setTimeout(connect, delayMs);
  const expectEvent = () => { clearTimeout(silenceTimer); silenceTimer = setTimeout(connect, ANSWER_MS); };
  expectEvent();
  events = new EventSource(urlOf("cluster/events"));
  events.onerror = () => {
    clusterPart.fail({detail: "the gateway does not answer"});
    connect(RETRY_MS);
  };
  events.addEventListener("problem", event => {
    expectEvent();
    clusterPart.fail(JSON.parse(event.data));
  });
  events.addEventListener("summary", event => {
    expectEvent();
    showSummary(JSON.parse(event.data));
    clusterPart.succeed();
  });
  events.addEventListener("shards", event => {
    shards = new Map(JSON.parse(event.data).map(row => [row.shard, row]));
    showTables();
    showShards();
    showRing();
  });
  events.addEventListener("changed", event => {
    const rows = JSON.parse(event.data);
    const hasNewLeader = rows.some(row => row.leader !== shards.get(row.shard).leader);
    for (const row of rows) shards.set(row.shard, row);
    showShards();
    if (hasNewLeader) showRing();
  });
}

function poll(box, route, show, everyMs) {
  new Part([box]).load(get => get(`console/${route}`), show, {everyMs});
}

function showOverview(query) {
  const before = placement;
  placement = {table: query.get("table"), key: query.get("key")};
  $("shard-filter").value = query.get("shards") ?? "";
  $("key").value = placement.key ?? "";
  showShards();
  showTables();
  if (before.table !== placement.table || before.key !== placement.key) locate();
}

function changePlacement(key) {
  amendLink(placement = {table: $("table").value, key});
  locate();
}

headlinePart.load(get => get("console/headline"), answer => { headline = answer; headlinePart.describe(); }, {everyMs: STREAM_EVERY_MS});
poll($("hot").parentElement, "hot-keys", showHotKeys, LISTS_EVERY_MS);
poll($("events").parentElement, "events", showRecentEvents, LISTS_EVERY_MS);
if (seesCluster) {
  poll($("load").parentElement, "load", showLoad, LISTS_EVERY_MS);
  new Part([$("charts")]).load(readHistory, showHistory, {everyMs: HISTORY_EVERY_MS});
  clusterPart.listen(STREAM_EVERY_MS);
  connect();
  document.addEventListener("visibilitychange", () => connect());
}
$("find").addEventListener("submit", event => { event.preventDefault(); changePlacement($("key").value); });
$("table").addEventListener("change", () => changePlacement(null));
$("filter").addEventListener("submit", event => event.preventDefault());
$("shard-filter").addEventListener("input", () => {
  amendLink({shards: $("shard-filter").value || null});
  showShards();
});
