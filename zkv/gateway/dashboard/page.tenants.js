// The tenants of an app, and the collections and jobs of the selected one.

let tenantPlace = {}; // what is shown: the app's `source`, `search`, `sort`, and the selected `name`

const tenantLink = changes => `#tenants?${queryOf({...tenantPlace, ...changes})}`;
const tenantPager = new Pager($("tenant-list"), $("tenant-progress"), $("more-tenants"), "tenant", undefined, tenantRow, "No tenant matches.");
const markSelectedTenant = row => markCurrent(row, row.tenantName === tenantPlace.name);

function tenantRow(tenant) {
  const href = tenantLink({name: tenant.name}), rate = tenant.estimated_rows_per_s;
  const name = element("td", [Object.assign(stored("a", tenant.name), {href}), tenant.holds_jobs && element("span", "holds jobs", "badge")], "", {title: tenant.name});
  const numbers = [
    number(tenant.documents), tenant.estimated_bytes ? `≈ ${bytes(tenant.estimated_bytes)}` : "< 1 MiB",
    rate ? `≈ ${rounded.format(rate)}` : "–", countText(tenant, "jobs")];
  const row = element("tr", [name, ...numbers.map(text => element("td", text, "number"))], "opens", {tenantName: tenant.name, onclick: () => { location.hash = href; }});
  markSelectedTenant(row);
  return row;
}

function listTenants() {
  const {source, search, sort} = tenantPlace;
  $("tenant-total").textContent = "";
  tenantPager.begin(async cursor => {
    const run = tenantPager.run, answer = source ? await ask("console/tenants", {source, search, sort, cursor}) : {total: 0};
    if (answer.detail || run !== tenantPager.run) return answer;
    $("tenant-total").textContent = `${number(answer.total)} ${search ? "found" : "in all"}`;
    $("tenants-silent").hidden = answer.has_all_estimates !== false;
    return answer;
  });
}

/** A table of `rows`, which are lists of cells. The last column has numbers. */
function countsTable(titles, rows) {
  const line = (name, cells) => element("tr", cells.map((one, at) => element(name, one, at === titles.length - 1 ? "number" : "")));
  return rows.length ? element("table", [element("thead", line("th", titles)), element("tbody", rows.map(cells => line("td", cells)))]) : element("p", "None.", "quiet");
}

async function showTenant() {
  const own = tenantPlace, {source, name} = own;
  $("tenant").replaceChildren(element("p", name == null ? "Select a tenant to see its collections and jobs." : "Reading…", "empty"));
  if (name == null) return;
  const {tenant, collections, jobs, ...problem} = await ask("console/tenant", {source, name});
  if (own !== tenantPlace) return;
  if (!tenant) return $("tenant").replaceChildren(element("p", problemText(problem), "bad"));
  const link = (text, href) => Object.assign(stored("a", text), {href});
  const collectionCells = one => [link(one.name, dataLink({kind: "documents", source: one.source})), number(one.documents)];
  const jobCells = ({queue, task, state, jobs: count}) => [
    link(queue, queueLink({source, queue}, {tenant: name})), link(task, queueLink({source, queue}, {tenant: name, task, state})), state, number(count)];
  $("tenant").replaceChildren(
    element("h2", stored("span", tenant.name)),
    element("p", [`Created ${dateText(tenant.created_at)}. `, tenant.holds_jobs && "Its jobs wait for the command zkv tenants release-jobs."], "quiet"),
    element("h2", "Collections"), countsTable(["collection", "documents"], collections.map(collectionCells)),
    element("h2", tenant.at_least.length ? `The first ${number(tenant.jobs)} jobs` : "Jobs"), countsTable(["queue", "task", "state", "jobs"], jobs.map(jobCells)));
}

/** `isEntered`: the user comes from another page. */
async function showTenants(query, isEntered) {
  if (isEntered) {
    const hash = location.hash, answer = await ask("console/tenant-apps");
    if (answer.detail) notify(problemText(answer));
    $("tenant-app").replaceChildren(...(answer.sources ?? []).map(value => element("option", appIn(value), "", {value})));
    if (hash !== location.hash) return;
  }
  const before = tenantPlace, source = query.get("source") ?? $("tenant-app").options[0]?.value;
  tenantPlace = {source, search: query.get("search") || null, sort: query.get("sort") ?? "size", name: query.get("name")};
  $("tenant-app").value = source;
  $("tenant-sort").value = tenantPlace.sort;
  $("tenant-search").value = tenantPlace.search ?? "";
  $("to-tenants").href = tenantLink();
  if (isEntered || ["source", "search", "sort"].some(part => before[part] !== tenantPlace[part])) listTenants();
  else [...$("tenant-list").rows].forEach(markSelectedTenant);
  showTenant();
}

function applyTenantFilter(event) {
  event.preventDefault();
  const source = $("tenant-app").value || null, name = source === tenantPlace.source ? tenantPlace.name : null;
  const link = tenantLink({source, search: $("tenant-search").value || null, sort: $("tenant-sort").value, name});
  if (link !== location.hash) return location.hash = link;
  listTenants();
  showTenant();
}

$("tenant-filter").addEventListener("submit", applyTenantFilter);
for (const choice of [$("tenant-app"), $("tenant-sort")]) choice.addEventListener("change", applyTenantFilter);
