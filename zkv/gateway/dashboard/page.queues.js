// The work queues with their counts, and the workers and dead letters of the selected queue.

const JOB_STATES = ["ready", "delayed", "claimed", "dead"];
const LETTERS_SORTED = 1_000; // they are stored by id, so the page reads so many at a time, and sorts them
const DEAD_COUNTS_SHOWN = 5;
const DEAD_COUNTS_EVERY_MS = 30_000;

let queueTables = []; // the tables that can have queues, and that the user may read
let selectedQueue = null; // `source` is its table or app, and `queue` its name
let queueQuery = null; // of the page's address; it also has the `view`, and the `task`, `state` and `tenant` of the listed jobs

const appIn = source => /^documents\.(.+)\.\*$/.exec(source)?.[1];
const ownerLabel = source => appIn(source) ? `app ${appIn(source)}` : source;
const isOfTasks = ({source, queue}) => Boolean(appIn(source)) && queue.startsWith("tasks:");
const countText = (item, state) => number(item[state]) + (item.at_least.includes(state) ? "+" : "");
const dateText = seconds => seconds == null ? "–" : new Date(seconds * 1_000).toLocaleString("sv"); // local time, as 2030-12-31 23:59:59
const queueLink = ({source, queue}, more) => `#queues?${queryOf({source, queue, ...more})}`;
const queuePager = new Pager($("queue-list"), $("queue-progress"), $("more-queues"), "queue", undefined, queueRow, "No work queue has jobs or workers.");

/** The sources of the apps that the user may read. The gateway's first search can take several requests. */
async function readApps() {
  let answer;
  do answer = await ask("console/apps"); while (answer.has_more);
  if (answer.problem) notify(answer.problem);
  return answer.sources ?? [];
}

/** Counting reads a row for each job, so the counts are read only when the user opens the page or reloads it. */
async function listQueues() {
  await readSources();
  const tables = [...queueTables, ...await readApps()];
  queuePager.begin(async position => {
    const {at, cursor} = position ?? {at: 0, cursor: null}, source = tables[at];
    if (source == null) return {items: [], cursor: null};
    const answer = await ask("console/queues", {source, cursor});
    if (answer.detail && answer.error !== "NoSuchTable") return answer; // a table can be dropped meanwhile
    const next = answer.cursor ? {at, cursor: answer.cursor} : at + 1 < tables.length ? {at: at + 1, cursor: null} : null;
    return {items: (answer.items ?? []).map(item => ({...item, source})), cursor: next};
  });
}

function queueRow(item) {
  const href = queueLink(item);
  const counts = JOB_STATES.map(state => element(
    "td", countText(item, state), `number ${!item[state] ? "quiet" : state === "dead" ? "bad" : ""}`));
  const name = element("td", [Object.assign(stored("a", item.queue), {href}), item.is_paused && badge("paused")], "", {title: item.queue});
  const row = element("tr", [name, element("td", ownerLabel(item.source)), ...counts], "opens", {onclick: () => { location.hash = href; }});
  markSelectedQueue(row);
  return row;
}

const markSelectedQueue = row => markCurrent(row, selectedQueue && row.querySelector("a").getAttribute("href") === queueLink(selectedQueue));

async function showActivity() {
  const queue = selectedQueue;
  $("activity").hidden = !(queue && isOfTasks(queue));
  $("activity").replaceChildren();
  if ($("activity").hidden) return;
  const answer = await ask("console/tasks", queue);
  if (queue !== selectedQueue) return;
  if (answer.detail) return $("activity").replaceChildren(element("p", problemText(answer), "bad"));
  const list = (title, name, columns, empty) => {
    const table = element("table", "", name);
    fill(table, columns, answer[name], empty);
    return element("div", [element("h2", title), table]);
  };
  const column = (name, kind) => [name, row => row[name], kind], since = ["since", row => dateText(row.started_at)];
  const workers = ["workers", row => [row.workers, row.workers ? "" : "bad"], "number"];
  $("activity").replaceChildren(
    answer.is_cut ? element("p", "These lists are too long to be shown in full.", "quiet") : "",
    list("Workers", "workers", [column("worker"), since, column("slots", "number"), column("running", "number")], ["No worker serves this queue.", "bad"]),
    list("Schedules", "schedules", [column("task"), column("cron", "stored"), column("timezone"), ["next, in local time", row => dateText(row.next_at)], workers], "None."),
    list("Running jobs", "running", [column("task"), since, column("attempt", "number"), column("worker"), column("id", "stored")], "None."));
}

// Dead letters --------------------------------------------------------------------------------------------------------

/** The overview names the queues that have the most dead letters. */
async function showDeadCounts() {
  const {items, is_complete} = await ask("console/dead-counts");
  if (!items) return;
  const lines = items.sort((one, other) => other.dead - one.dead).slice(0, DEAD_COUNTS_SHOWN).map(item => [
    `${countText(item, "dead")} in `, Object.assign(stored("a", item.queue), {href: queueLink(item, {view: "letters"})}), ` (${ownerLabel(item.source)})`]);
  const further = items.length - lines.length;
  if (further || !is_complete) lines.push(element("a", further ? `More in ${counted(further, "other queue")}` : "Other queues can have more", "", {href: "#queues"}));
  $("dead-counts").querySelector("ul").replaceChildren(...lines.map(line => element("li", line)));
  $("dead-counts").hidden = !items.length;
}

function listDeadLetters() {
  if (!selectedQueue) return $("letters").replaceChildren(element("p", "Select a queue to see its details.", "empty"));
  const queue = selectedQueue;
  const body = element("tbody"), status = element("span", "", "quiet", {role: "status"}), more = button("");
  const unread = element("span", "Those that are not listed yet can be newer.", "quiet", {hidden: true});
  const titles = ["id", "failed", isOfTasks(queue) && "task", "attempts", "error", ""].filter(title => title !== false);
  const head = element("thead", element("tr", titles.map(title => element("th", title, title === "attempts" ? "number" : ""))));
  const toJobs = isOfTasks(queue) && element("a", "All jobs", "", {href: queueLink(queue)});
  $("letters").replaceChildren(
    element("div", [element("h2", ["Dead letters of ", stored("span", queue.queue)]), toJobs], "bar"),
    element("div", element("table", [head, body]), "scroll"), element("div", [status, unread, more], "bar foot"));
  let mayWrite = false;
  const row = letter => letterRow(queue, letter, mayWrite, () => letters.describe());
  const letters = new Pager(body, status, more, "dead letter", undefined, row, "This queue has no dead letters.");
  Object.assign(letters, {size: LETTERS_SORTED, order: (one, other) => other.failedAt - one.failedAt});
  letters.begin(async cursor => {
    const answer = await ask("console/dead-letters", {...queue, cursor});
    mayWrite = answer.may_write;
    unread.hidden = !answer.cursor;
    return answer;
  });
}

function letterRow(queue, letter, mayWrite, removed) {
  const change = action => async event => {
    event.stopPropagation();
    if (event.detail > 1) return; // the second click of a double click can hit the next row
    row.inert = true;
    const isDone = await changeDeadLetter(queue, letter, action);
    row.inert = false;
    if (!isDone) return;
    row.remove();
    removed();
    listQueues();
  };
  const actions = mayWrite && letter.seen && [button("Retry", change("retry")), button("Discard", change("discard"), "danger")];
  const row = element("tr", [
    element("td", stored("button", letter.name)), element("td", dateText(letter.failed_at)), isOfTasks(queue) && stored("td", letter.task ?? ""),
    element("td", number(letter.attempts), "number"), stored("td", letter.error, "error"), element("td", actions, "actions"),
  ], "opens", {failedAt: letter.failed_at ?? 0, onclick: () => openDeadLetter(queue.source, letter)});
  return row;
}

async function changeDeadLetter(queue, {name, seen}, action) {
  if (action === "discard" && !await confirmed("Discard this job?", stored("p", name), "Discard")) return false;
  const answer = await ask("console/dead-letters", queue, {action, name, seen});
  if (answer.detail) showFailure(answer); else notify(action === "retry" ? "Queued again." : "Discarded.");
  return !answer.detail;
}

function openDeadLetter(source, letter) {
  const when = letter.failed_at == null ? "" : ` at ${dateText(letter.failed_at)}`;
  openJob(source, letter, letter.attempts != null && `It failed${when} after ${counted(letter.attempts, "attempt")}.`);
}

// The selected queue --------------------------------------------------------------------------------------------------

function showFailure(answer) {
  const close = button("Close", () => { closeDialog(dialog); reloadQueues(); });
  const dialog = openDialog("The request has failed", [element("p", problemText(answer)), close], "question");
}

async function openJob(source, job, summary) {
  const {item, ...problem} = await readItem({kind: "rows", source}, job.body);
  if (!item) return notify(problem.detail ? problemText(problem) : "This job does not exist any more.");
  const traceback = job.traceback && element("pre", job.traceback, "traceback");
  const title = ["Job ", stored("span", job.name), job.task && ` of task ${job.task}`];
  editInDialog(title, {item, fields: [summary && element("p", summary, "quiet"), job.error && element("pre", job.error, "error"), traceback]});
  if (traceback) traceback.scrollTop = traceback.scrollHeight;
}

/** `isEntered`: the user comes from another page. */
function showQueues(query, isEntered) {
  selectedQueue = query.has("queue") ? {source: query.get("source"), queue: query.get("queue")} : null;
  if (isEntered) listQueues(); else [...$("queue-list").rows].forEach(markSelectedQueue);
  queueQuery = query;
  showSelectedQueue();
}

function showSelectedQueue() {
  const showsJobs = Boolean(selectedQueue) && isOfTasks(selectedQueue) && queueQuery.get("view") !== "letters";
  $("jobs").hidden = !showsJobs;
  $("letters").hidden = showsJobs;
  $("letters").replaceChildren();
  jobPager.end();
  showActivity();
  if (showsJobs) listJobs(selectedQueue, Object.fromEntries(["task", "state", "tenant"].map(part => [part, queueQuery.get(part) || null])));
  else listDeadLetters();
}

function reloadQueues() {
  listQueues();
  showSelectedQueue();
}

$("reload-queues").addEventListener("click", reloadQueues);
setInterval(() => isOverviewSeen() && showDeadCounts(), DEAD_COUNTS_EVERY_MS);
