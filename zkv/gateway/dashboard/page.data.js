// The sources, the list of their items, and the address of what the page shows.

const KINDS = {
  rows: {title: "Tables", one: "row", search: "key, prefix, or pattern such as user:*", hint: ESCAPES_HINT},
  redis: {title: "Redis", one: "key", search: "key, prefix, or pattern such as user:*", hint: ESCAPES_HINT},
  documents: {title: "Collections", one: "document", search: 'filter, such as {age: {$gt: 30}}', hint: 'JSON with UUID("…"), ISODate("…") and the like. Unchanged values keep their types.'},
};
const CHANGES_SHOWN = 100;
const CHANGES_EVERY_MS = 250; // a fast stream must not fill the page more often

let sources = [];
let place = {}; // what is shown: `source`, `search`, `name`
let shownHash = null;
let feed = null;
let collectionRequests = 0;

const findSource = (kind, name) => sources.find(one => one.kind === kind && one.source === name);

const pager = new Pager($("items"), $("progress"), $("more"), "", undefined, item => listed(item));

// The list ------------------------------------------------------------------------------------------------------------

function listed(item) {
  const facts = item.change ? [item.type && badge(item.type), badge(item.change), item.at] : [item.bytes != null && bytes(item.bytes), item.type && badge(item.type)];
  const line = element(item.name == null ? "div" : "a", [
    stored("span", item.shell_label ?? item.label ?? item.name), element("span", facts, "facts"),
    item.preview && stored("span", item.shell_preview ?? item.preview, "preview"),
  ]);
  if (item.name != null) Object.assign(line, {href: dataLink({...place.source, search: place.search, name: item.name}), itemName: item.name});
  markCurrent(line, item.name != null && item.name === place.name);
  return element("li", line);
}

/** An item was read again. `item` null: it does not exist. */
function updateListed(name, item) {
  const line = feed ? null : [...$("items").querySelectorAll("a")].find(link => link.itemName === name)?.parentElement;
  if (!line) return;
  const hadFocus = line.contains(document.activeElement), fresh = item && listed({preview: textOf(item)?.slice(0, 200), ...item});
  if (fresh) line.replaceWith(fresh); else line.remove();
  if (hadFocus) fresh?.firstChild.focus();
  pager.describe();
}

/** Read and show the count and the indexes, if the source is a collection. */
async function showCollection() {
  const own = ++collectionRequests, {kind, source} = place.source;
  $("collection").hidden = kind !== "documents";
  if (kind !== "documents") return;
  const {count, indexes = [], ...problem} = await ask("console/collection", {source});
  if (own !== collectionRequests) return;
  const totals = count === null ? "A view has no stored count and no indexes." : `${counted(count, "document")}, ${counted(indexes.length, "index", "indexes")}`;
  $("collection-totals").textContent = problem.detail ? problemText(problem) : totals;
  $("indexes").replaceChildren(...indexes.map(({name, key, options}) => element("li", [
    stored("div", key), element("div", [name, ...options.map(option => element("span", option, "badge"))], "facts"),
  ])));
}

function search() {
  const {source, search: text} = place;
  unfollow();
  showCollection();
  pager.one = KINDS[source.kind].one;
  pager.begin(async cursor => {
    const answer = await ask("console/items", {...where(source), search: text, cursor});
    const isWhole = !cursor && !answer.cursor; // keys arrive in the order of their hashes
    if (isWhole && source.kind !== "documents") answer.items?.sort((one, other) => one.name < other.name ? -1 : 1);
    return answer;
  });
}

function follow() {
  const {source} = place, filter = source.kind === "documents" ? "" : place.search;
  let changes = [], count = 0, timer = null; // the latest first
  const own = feed = new EventSource(urlOf("console/changes", {...where(source), search: filter}));
  const say = (textContent, className) => Object.assign($("progress"), {textContent, className});
  const show = () => {
    timer = null;
    if (feed !== own) return;
    $("items").replaceChildren(...changes.map(listed));
    if (own.readyState !== EventSource.CLOSED) say(`Following ${filter || "all changes"}: ${number(count)} so far`, "quiet");
  };
  const stop = reason => { own.close(); say(`Stopped. ${reason}`, "bad"); };
  own.addEventListener("changes", event => {
    const some = JSON.parse(event.data), at = new Date().toLocaleTimeString();
    changes = [...some.reverse().map(change => ({...change, at})), ...changes].slice(0, CHANGES_SHOWN);
    count += some.length;
    if (some.length || !count) timer ??= setTimeout(show, CHANGES_EVERY_MS);
  });
  own.addEventListener("problem", event => stop(problemText(JSON.parse(event.data).problem)));
  own.onerror = () => stop("The gateway has ended the stream."); // a new one would miss changes unnoticed
  pager.end();
  $("items").replaceChildren();
  say("Connecting…", "quiet");
  $("follow").ariaPressed = "true";
}

function unfollow() {
  feed?.close();
  feed = null;
  $("follow").ariaPressed = "false";
}

// Sources and addresses -----------------------------------------------------------------------------------------------

/** The database of a tenant, if the source is one of its collections. */
const tenantDatabaseOf = ({kind, source}) => kind === "documents" ? /^[^.:]+:[^.]+/.exec(source ?? "")?.[0] : undefined;

/** Of all tenants, only the one that the address names has its collections among the sources. */
async function readSources() {
  const query = new URLSearchParams(location.hash.slice(location.hash.indexOf("?") + 1));
  const answer = await ask("console/sources", {database: tenantDatabaseOf(Object.fromEntries(query))});
  if (answer.detail || answer.problem) notify(answer.problem ?? problemText(answer));
  if (answer.detail) return false;
  sources = answer.sources;
  queueTables = answer.queue_tables;
  seesCluster = answer.sees_cluster;
  document.body.classList.toggle("no-cluster", !seesCluster);
  $("user").textContent = answer.user;
  const groups = Object.entries(KINDS).map(([kind, {title}]) => [title, sources.filter(one => one.kind === kind)]).filter(([, some]) => some.length);
  $("sources").replaceChildren(...groups.flatMap(([title, some]) =>
    [element("h3", title), ...some.map(one => element("a", sourceLabel(one), "", {href: dataLink(one), title: sourceLabel(one)}))]));
  $("source").replaceChildren(...groups.map(([label, some]) =>
    element("optgroup", some.map(one => element("option", sourceLabel(one), "", {value: dataLink(one)})), "", {label})));
  return true;
}

function go(changes) {
  location.hash = dataLink({...place.source, search: place.search, name: place.name, ...changes});
}

function showData(query) {
  const before = place, named = query.has("source") && {kind: KINDS[query.get("kind")] ? query.get("kind") : "rows", source: query.get("source")};
  const source = named ? findSource(named.kind, named.source) ?? named : findSource("rows", "default") ?? sources[0];
  place = {source, search: query.get("search") ?? "", name: query.get("name")};
  $("searching").hidden = !source;
  $("follow").hidden = !source || Boolean(tenantDatabaseOf(source)); // a tenant has no change streams
  $("new").hidden = !source?.may_write;
  $("read-only").hidden = !source || Boolean(source.may_write);
  $("source-name").textContent = source ? (source.kind === "redis" ? "Redis " : "") + sourceLabel(source) : "You may not read any data.";
  if (!source) return;
  const link = $("source").value = dataLink(source);
  for (const one of $("sources").querySelectorAll("a")) markCurrent(one, one.getAttribute("href") === link);
  for (const one of $("items").querySelectorAll("a")) markCurrent(one, one.itemName === place.name);
  const isOther = !before.source || dataLink(before.source) !== link;
  if (isOther) {
    $("collection-totals").textContent = "Counting…";
    $("indexes").replaceChildren();
  }
  if (isOther || before.search !== place.search) {
    Object.assign($("search"), {value: place.search, placeholder: KINDS[source.kind].search});
    search();
  }
  if (isOther || before.name !== place.name) {
    $("detail").replaceChildren();
    showItem(source, place.name);
  }
  $("to-data").href = dataLink({...source, search: place.search, name: place.name});
}

/** Show what the address names. The other pages only hide the data, so a draft survives a visit to them. */
async function route() {
  const hash = location.hash, isData = hash.startsWith("#data") || (!hash && !seesCluster);
  const query = new URLSearchParams(hash.slice(hash.indexOf("?") + 1));
  const keepsItem = query.get("name") === place.name && query.get("source") === place.source?.source && query.get("kind") === place.source.kind;
  if (isData && !keepsItem && !await mayLeave()) return history.replaceState(null, "", shownHash || "#data");
  const isUnknown = query.has("source") && !findSource(query.get("kind"), query.get("source"));
  if (isData && shownHash !== null && ($("data").hidden || isUnknown)) await readSources();
  if (hash !== location.hash) return;
  shownHash = hash;
  const pages = [
    [$("data"), $("to-data"), isData, showData], [$("queues"), $("to-queues"), hash.startsWith("#queues"), showQueues],
    [$("tenants"), $("to-tenants"), hash.startsWith("#tenants"), showTenants], [$("overview"), $("to-overview"), true, refreshOverview]];
  const [shown, , , show] = pages.find(([, , isNamed]) => isNamed), isEntered = shown.hidden;
  for (const [content, link] of pages) {
    content.hidden = content !== shown;
    markCurrent(link, content === shown);
  }
  show(query, isEntered);
}

async function start() {
  if (!await readSources()) return setTimeout(start, RETRY_MS);
  addEventListener("hashchange", route);
  route();
  connect();
}

$("searching").addEventListener("submit", event => {
  event.preventDefault();
  if ($("search").value === place.search) search(); else go({search: $("search").value});
});
$("source").addEventListener("change", () => { location.hash = $("source").value; });
$("follow").addEventListener("click", () => feed ? search() : follow());
$("new").addEventListener("click", async () => await mayLeave() && (showItem(place.source, place.name), createItem(place.source)));
addEventListener("beforeunload", event => { if (hasDraft()) event.preventDefault(); });
document.addEventListener("keydown", event => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select, textarea")) return;
  event.preventDefault();
  (!$("data").hidden ? $("search") : !$("tenants").hidden ? $("tenant-search") : $("key")).focus();
});
start();
