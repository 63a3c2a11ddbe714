// The tenants of an app, and the collections and jobs of the selected one.

let tenantPlace = {}; // what is shown: the app's `source`, `search`, `sort`, and the selected `name`

const tenantLink = changes => `#tenants?${queryOf({...tenantPlace, ...changes})}`;
const tenantPager = new Pager($("tenant-list"), $("tenant-progress"), $("more-tenants"), "tenant", undefined, tenantRow, "No tenant matches.");
const appsPart = new Part([$("tenant-app")]), tenantPart = new Part([$("tenant-details")]);
const markSelectedTenant = row => markCurrent(row, row.tenantName === tenantPlace.name);

/** Unless `has_all_estimates`, a shard has not reported its sizes and rates. */
function tenantRow(tenant) {
  const href = tenantLink({name: tenant.name}), rate = tenant.estimated_rows_per_s;
  const name = element("td", [Object.assign(stored("a", tenant.name), {href}), tenant.holds_jobs && element("span", "holds jobs", "badge")], "", {title: tenant.name});
  const numbers = [
    number(tenant.documents), tenant.estimated_bytes ? `≈ ${bytes(tenant.estimated_bytes)}` : tenant.has_all_estimates ? "< 1 MiB" : "unknown",
    rate ? `≈ ${rounded.format(rate)}` : tenant.has_all_estimates ? "–" : "unknown", countText(tenant, "jobs")];
  const row = element("tr", [name, ...numbers.map(text => element("td", text, "number"))], "opens", {tenantName: tenant.name});
  markSelectedTenant(row);
  return row;
}

function listTenants() {
  const {source, search, sort} = tenantPlace;
  $("tenant-total").textContent = "";
  $("tenants-silent").hidden = $("tenants-sampled").hidden = true;
  if (!source) return tenantPager.end();
  tenantPager.begin(tenantLink({name: null}), async (get, cursor) => {
    const answer = await get("console/tenants", {source, search, sort, cursor}), {total, has_all_estimates} = answer;
    if (answer.detail) return answer;
    $("tenant-total").textContent = `${number(total)} ${search ? "found" : "in all"}`;
    $("tenants-silent").hidden = has_all_estimates;
    $("tenants-sampled").hidden = answer.is_order_exact !== false;
    return {...answer, items: answer.items.map(tenant => ({...tenant, has_all_estimates}))};
  });
}

/** A table of `rows`, which are lists of cells. The last column has numbers. */
function countsTable(titles, rows) {
  const line = (name, cells) => element("tr", cells.map((one, at) => element(name, one, at === titles.length - 1 ? "number" : "")));
  return rows.length ? element("table", [element("thead", line("th", titles)), element("tbody", rows.map(cells => line("td", cells)))]) : element("p", "None.", "quiet");
}

function readTenant() {
  const {source, name} = tenantPlace;
  $("no-tenant").hidden = name != null;
  if (!source || name == null) return tenantPart.end();
  tenantPart.load(get => get("console/tenant", {source, name}), answer => showTenant(source, name, answer), {key: `${source} ${name}`});
}

function showTenant(source, name, {tenant, collections, jobs}) {
  const link = (text, href) => Object.assign(stored("a", text), {href});
  const collectionCells = one => [link(one.name, dataLink({kind: "documents", source: one.source})), number(one.documents)];
  const jobCells = ({queue, task, state, jobs: count}) => [
    link(queue, queueLink({source, queue}, {tenant: name})), link(task, queueLink({source, queue}, {tenant: name, task, state})), state, number(count)];
  $("tenant-details").replaceChildren(
    element("h2", stored("span", tenant.name)),
    element("p", [`Created ${dateText(tenant.created_at)}. `, tenant.holds_jobs && "Its jobs are held until the command zkv tenants release-jobs."], "quiet"),
    element("h2", "Collections"), countsTable(["collection", "documents"], collections.map(collectionCells)),
    element("h2", tenant.at_least.length ? `The first ${number(tenant.jobs)} jobs` : "Jobs"), countsTable(["queue", "task", "state", "jobs"], jobs.map(jobCells)));
}

function showApps({sources}) {
  $("tenant-app").replaceChildren(...sources.map(value => option(appIn(value), value)));
  $("tenant-app").value = tenantPlace.source;
  $("no-apps").hidden = sources.length > 0;
  if (!tenantPlace.source && sources.length) showTenants(queryOf(tenantPlace), false);
}

/** `isEntered`: the user comes from another page. */
function showTenants(query, isEntered) {
  if (isEntered) appsPart.load(get => get("console/tenant-apps"), showApps, {key: ""});
  const before = tenantPlace, source = query.get("source") ?? $("tenant-app").options[0]?.value;
  tenantPlace = {source, search: query.get("search") || null, sort: query.get("sort") ?? "size", name: query.get("name")};
  $("tenant-app").value = source;
  $("tenant-sort").value = tenantPlace.sort;
  $("tenant-search").value = tenantPlace.search ?? "";
  $("tenants").classList.toggle("has-item", tenantPlace.name != null);
  $("to-tenant-list").href = tenantLink({name: null});
  if (isEntered || ["source", "search", "sort"].some(part => before[part] !== tenantPlace[part])) listTenants();
  else [...$("tenant-list").rows].forEach(markSelectedTenant);
  readTenant();
}

function applyTenantFilter(event) {
  event.preventDefault();
  const source = $("tenant-app").value || tenantPlace.source, name = source === tenantPlace.source ? tenantPlace.name : null;
  const link = tenantLink({source, search: $("tenant-search").value.trim() || null, sort: $("tenant-sort").value, name});
  if (visit(link)) return;
  listTenants();
  readTenant();
}

$("tenant-filter").addEventListener("submit", applyTenantFilter);
for (const choice of [$("tenant-app"), $("tenant-sort")]) choice.addEventListener("change", applyTenantFilter);
