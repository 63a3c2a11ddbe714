// The sources, the list of their items, and the address of what the page shows.

const KINDS = {
  rows: {title: "Tables", one: "row", search: "key, prefix, or pattern such as user:*", hint: ESCAPES_HINT},
  redis: {title: "Redis", one: "key", search: "key, prefix, or pattern such as user:*", hint: ESCAPES_HINT},
  documents: {title: "Collections", one: "document", search: 'filter, such as {age: {$gt: 30}}', hint: 'JSON with UUID("…"), ISODate("…") and the like. Unchanged values keep their types.'},
};
const CHANGES_SHOWN = 100;
const CHANGES_EVERY_MS = 250; // a fast stream must not fill the page more often
const CHANGES_QUIET_MS = 5_000; // a stream without changes sends an empty list at this interval

let tables = []; // and Redis databases
let collections = [];
let dataQuery = null; // of the page's address
let place = {}; // what is shown: `source`, `search`, `name`, and the search `within` a Redis key
let feed = null;

const findSource = (kind, name) => [...tables, ...collections].find(one => one.kind === kind && one.source === name);
const namesShownItem = query => query.get("name") === place.name && query.get("source") === place.source?.source && query.get("kind") === place.source.kind;

const tablesPart = new Part([$("tables")]), collectionsPart = new Part([$("collections")]), collectionPart = new Part([$("collection")]);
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
  if (item) line.replaceWith(listed({preview: textOf(item)?.slice(0, 200), ...item})); else line.remove();
  pager.describe();
}

/** Read and show the count and the indexes, if the source is a collection. */
function showCollection() {
  const {kind, source} = place.source;
  if (kind === "documents") collectionPart.load(get => get("console/collection", {source}), showIndexes, {key: source}); else collectionPart.end();
}

function showIndexes({count, indexes}) {
  $("collection-totals").textContent =
    count === null ? "A view has no stored count and no indexes." : `${counted(count, "document")}, ${counted(indexes.length, "index", "indexes")}`;
  $("indexes").replaceChildren(...indexes.map(({name, key, options}) => element("li", [
    stored("div", key), element("div", [name, ...options.map(option => element("span", option, "badge"))], "facts"),
  ])));
}

/** A filter that is too slow fails like one in an outage, so only the user repeats it. */
function search() {
  const {source, search: text} = place;
  unfollow();
  showCollection();
  pager.one = KINDS[source.kind].one;
  pager.begin(dataLink({...source, search: text}), async (get, cursor) => {
    const answer = await get("console/items", {...where(source), search: text, cursor});
    const isWhole = !cursor && !answer.cursor; // keys arrive in the order of their hashes
    if (isWhole && source.kind !== "documents") answer.items?.sort((one, other) => one.name < other.name ? -1 : 1);
    return answer;
  }, source.kind !== "documents" || !text);
}

function follow() {
  const {source} = place, filter = source.kind === "documents" ? "" : place.search;
  let changes = [], count = 0, timer = null; // the latest first
  const own = feed = new EventSource(urlOf("console/changes", {...where(source), search: filter}));
  const show = () => {
    timer = null;
    if (feed !== own) return;
    $("items").replaceChildren(...changes.map(listed));
    if (own.readyState !== EventSource.CLOSED) $("progress").textContent = `Following ${filter || "all changes"}: ${number(count)} so far`;
  };
  const stop = problem => {
    own.close();
    pager.part.fail(problem);
    $("progress").textContent = "Stopped.";
  };
  own.addEventListener("changes", event => {
    const some = JSON.parse(event.data), at = new Date().toLocaleTimeString();
    changes = [...some.reverse().map(change => ({...change, at})), ...changes].slice(0, CHANGES_SHOWN);
    count += some.length;
    pager.part.succeed();
    if (some.length || !count) timer ??= setTimeout(show, CHANGES_EVERY_MS);
  });
  own.addEventListener("problem", event => stop(JSON.parse(event.data).problem));
  own.onerror = () => stop({detail: "the gateway has ended the stream"}); // a new one would miss changes unnoticed
  pager.end();
  pager.part.listen(CHANGES_QUIET_MS);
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
function readSources(named) {
  const database = tenantDatabaseOf(named);
  tablesPart.load(get => get("console/sources"), ({sources}) => { tables = sources; showSources(); }, {key: ""});
  collectionsPart.load(get => get("console/collections", {database}), ({sources}) => { collections = sources; showSources(); }, {key: database ?? ""});
}

function showSources() {
  const titleOf = one => one.tenant ? ["Tenant ", element("span", one.tenant)] : KINDS[one.kind].title;
  const groupsOf = some => [...Map.groupBy(some, one => one.tenant ? `tenant ${one.tenant}` : one.kind).values()];
  const link = one => element("a", one.collection ?? sourceLabel(one), "", {href: dataLink(one), title: sourceLabel(one)});
  for (const [box, some] of [[$("tables"), tables], [$("collections"), collections]]) {
    box.replaceChildren(...groupsOf(some).flatMap(group => [element("h3", titleOf(group[0])), ...group.map(link)]));
  }
  $("source").replaceChildren(...groupsOf([...tables, ...collections]).map(group =>
    element("optgroup", group.map(one => option(sourceLabel(one), dataLink(one))), "", {label: KINDS[group[0].kind].title})));
  showPlace();
}

function go(changes) {
  return visit(dataLink({...place.source, search: place.search, name: place.name, within: "name" in changes ? null : place.within, ...changes}));
}

/** The source that the address names. Until the gateway has listed it, the name of its tenant and the user's right are unknown. */
function namedSource() {
  const kind = KINDS[dataQuery.get("kind")] ? dataQuery.get("kind") : "rows", source = dataQuery.get("source");
  if (source === null) return tablesPart.readAt === null ? undefined : findSource("rows", "default") ?? tables[0] ?? collections[0];
  const ofTenant = tenantDatabaseOf({kind, source}) && {collection: source.replace(/~?:[^.]+/, ""), tenant: "a tenant"};
  return findSource(kind, source) ?? {kind, source, ...ofTenant};
}

/** `isEntered`: the user comes from another page. */
function showData(query, isEntered) {
  dataQuery = query;
  const source = namedSource() ?? {};
  if (isEntered || source.may_write === undefined) readSources(source);
  showPlace();
}

function showPlace() {
  const before = place, source = namedSource(), hasNone = tablesPart.readAt !== null && collectionsPart.readAt !== null;
  place = {source, search: dataQuery.get("search") ?? "", name: dataQuery.get("name"), within: dataQuery.get("within") ?? ""};
  $("searching").hidden = !source;
  $("follow").hidden = !source;
  $("new").hidden = !source?.may_write;
  $("read-only").hidden = source?.may_write !== false;
  $("source-name").textContent = source ? (source.kind === "redis" ? "Redis " : "") + sourceLabel(source) : hasNone ? "You may not read any data." : "";
  if (!source) return;
  const link = $("source").value = dataLink(source);
  for (const one of $("sources").querySelectorAll("a")) markCurrent(one, one.getAttribute("href") === link);
  for (const one of $("items").querySelectorAll("a")) markCurrent(one, one.itemName === place.name);
  const isOther = !before.source || dataLink(before.source) !== link;
  if (isOther || before.search !== place.search) {
    Object.assign($("search"), {value: place.search, placeholder: KINDS[source.kind].search});
    search();
  }
  const hasOtherRight = !isOther && Boolean(before.source.may_write) !== Boolean(source.may_write) && !hasDraft($("detail"));
  if (isOther || before.name !== place.name || before.within !== place.within || hasOtherRight) showItem(source, place.name);
}

$("searching").addEventListener("submit", event => {
  event.preventDefault();
  if ($("search").value === place.search) search(); else go({search: $("search").value});
});
$("source").addEventListener("change", () => visit($("source").value));
$("follow").addEventListener("click", () => feed ? search() : follow());
opening($("new"), "new", () => afterDraft(() => (showItem(place.source, place.name), createItem(place.source))));
$("to-list").addEventListener("click", () => go({name: null}));
