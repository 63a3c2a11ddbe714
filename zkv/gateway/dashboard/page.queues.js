// The work queues with their counts, and the workers and dead letters of the selected queue.

const JOB_STATES = ["ready", "held", "delayed", "claimed", "dead"];
const LETTERS_SORTED = 1_000; // they are stored by id, so the page reads so many at a time, and sorts them
const DEAD_COUNTS_SHOWN = 5;
const DEAD_COUNTS_EVERY_MS = 8_000;

let selectedQueue = null; // `source` is its table or app, and `queue` its name
let queueQuery = null; // of the page's address; it also has the `view`, and the `task`, `state` and `tenant` of the listed jobs

const appIn = source => /^documents\.(.+)\.\*$/.exec(source)?.[1];
const ownerLabel = source => appIn(source) ? `app ${appIn(source)}` : source;
const isOfTasks = ({source, queue}) => Boolean(appIn(source)) && queue.startsWith("tasks:");
const countText = (item, state) => number(item[state]) + (item.at_least.includes(state) ? "+" : "");
const dateText = seconds => seconds == null ? "–" : new Date(seconds * 1_000).toLocaleString("sv"); // local time, as 2030-12-31 23:59:59
const queueLink = ({source, queue}, more) => `#queues?${queryOf({source, queue, ...more})}`;
const queuePager = new Pager($("queue-list"), $("queue-progress"), $("more-queues"), "queue", undefined, queueRow, "No work queue that you may read has jobs or workers.");
const letterPager = new Pager($("letter-list"), $("letter-progress"), $("more-letters"), "dead letter", undefined, null, "This queue has no dead letters.");
const activityPart = new Part([$("activity-lists")]);

Object.assign(letterPager, {size: LETTERS_SORTED, order: (one, other) => other.failedAt - one.failedAt});

/** Counting reads a row for each job, so the counts are read only when the user opens the page or reloads it. */
function listQueues() {
  queuePager.begin("queues", readQueues);
}

/** A `position` has the sources that are `left`, a `cursor` in the first of them, and the `apps` that were found. */
async function readQueues(get, position) {
  if (!position) {
    const answer = await get("console/sources");
    return answer.detail ? answer : {items: [], cursor: {left: answer.queue_tables, apps: []}};
  }
  const {left: [source, ...others], cursor, apps, hasAllApps} = position;
  if (source === undefined) { // the gateway's search for apps can take several requests
    const answer = await get("console/apps"), left = answer.sources?.filter(one => !apps.includes(one));
    if (answer.detail || (answer.problem && !left.length)) return {detail: answer.problem, ...answer};
    const next = {left, apps: [...apps, ...left], hasAllApps: !answer.has_more && !answer.problem};
    return {items: [], cursor: left.length || !next.hasAllApps ? next : null};
  }
  const answer = await get("console/queues", {source, cursor});
  if (answer.detail && answer.error !== "NoSuchTable") return answer; // a table can be dropped meanwhile
  const next = {...position, cursor: answer.cursor, left: answer.cursor ? position.left : others};
  return {items: (answer.items ?? []).map(item => ({...item, source})), cursor: next.left.length || !hasAllApps ? next : null};
}

function queueRow(item) {
  const href = queueLink(item);
  const counts = JOB_STATES.map(state => element(
    "td", item[state] == null ? "" : countText(item, state), `number ${!item[state] ? "quiet" : state === "dead" ? "bad" : ""}`));
  const name = element("td", [Object.assign(stored("a", item.queue), {href}), item.is_paused && badge("paused")], "", {title: item.queue});
  const row = element("tr", [name, element("td", ownerLabel(item.source)), ...counts], "opens");
  markSelectedQueue(row);
  return row;
}

const markSelectedQueue = row => markCurrent(row, selectedQueue && row.querySelector("a").getAttribute("href") === queueLink(selectedQueue));

function readActivity() {
  const queue = selectedQueue;
  $("activity").hidden = !(queue && isOfTasks(queue));
  if ($("activity").hidden) activityPart.end(); else activityPart.load(get => get("console/tasks", queue), showActivity, {key: queueLink(queue)});
}

function showActivity(answer) {
  const list = (title, name, columns, empty) => {
    const table = element("table", "", name);
    fill(table, columns, answer[name], empty);
    return element("div", [element("h2", title), table]);
  };
  const column = (name, kind) => [name, row => row[name], kind], since = ["since", row => dateText(row.started_at)];
  const workers = ["workers", row => [row.workers, row.workers ? "" : "bad"], "number"];
  const tenant = answer.running.some(job => job.tenant) ? [column("tenant", "stored")] : [];
  $("activity-lists").replaceChildren(
    answer.is_cut ? element("p", "These lists are too long to be shown in full.", "quiet") : "",
    list("Workers", "workers", [column("worker"), since, column("slots", "number"), column("running", "number")], ["No worker serves this queue.", "bad"]),
    list("Schedules", "schedules", [column("task"), column("cron", "stored"), column("timezone"), ["next, in local time", row => dateText(row.next_at)], workers], "None."),
    list("Running jobs", "running", [column("task"), ...tenant, since, column("attempt", "number"), column("worker"), column("id", "stored")], "None."));
}

// Dead letters --------------------------------------------------------------------------------------------------------

/** The overview names the queues that are paused, and those that have the most dead letters. */
function showDeadCounts({items, is_complete}) {
  const line = (item, before, after, view) => [before, Object.assign(stored("a", item.queue), {href: queueLink(item, {view})}), ` (${ownerLabel(item.source)})`, after];
  const dead = items.filter(item => item.dead).sort((one, other) => other.dead - one.dead), further = dead.length - DEAD_COUNTS_SHOWN;
  const lines = [
    ...items.filter(item => item.is_paused).map(item => line(item, "", " is paused, so no job starts")),
    ...dead.slice(0, DEAD_COUNTS_SHOWN).map(item => line(item, `${countText(item, "dead")} dead in `, "", "letters")),
    further > 0 && element("a", `More dead letters in ${counted(further, "other queue")}`, "", {href: "#queues"}),
    is_complete ? !items.length && "No queue that you may read is paused or has dead letters."
      : element("a", "Some queues could not be read. They can be paused or have dead letters.", "", {href: "#queues"})];
  $("dead-counts").replaceChildren(...lines.filter(Boolean).map(one => element("li", one)));
  $("dead-counts").classList.toggle("alarms", items.length > 0);
}

function listDeadLetters(queue) {
  const titles = [["id"], isOfTasks(queue) && ["tenant", "tenant"], ["failed"], isOfTasks(queue) && ["task"], ["attempts", "number"], ["error"], [""]];
  $("letter-titles").replaceChildren(...titles.filter(Boolean).map(title => element("th", ...title)));
  $("letters-queue").replaceChildren(stored("span", queue.queue));
  $("to-jobs").href = queueLink(queue);
  $("letters-unread").hidden = true;
  let mayWrite = false;
  letterPager.show = letter => letterRow(queue, letter, mayWrite);
  letterPager.begin(queueLink(queue, {view: "letters"}), async (get, cursor) => {
    const answer = await get("console/dead-letters", {...queue, cursor});
    mayWrite = answer.may_write;
    $("letters-unread").hidden = !answer.cursor;
    return answer;
  });
}

const idCell = (queue, job) => element("td", opening(stored("button", job.id), `job:${job.name}`, () => openJob(queue.source, job)));

/** A click on the tenant lists its jobs that match the `filter`. */
function tenantCell(queue, {tenant}, filter) {
  const link = tenant && Object.assign(stored("a", tenant), {href: queueLink(queue, {...filter, tenant})});
  return element("td", link, "tenant", {title: tenant ?? ""});
}

function letterRow(queue, letter, mayWrite) {
  const removed = () => {
    row.remove();
    letterPager.describe();
    listQueues();
  };
  const row = element("tr", [
    idCell(queue, letter), isOfTasks(queue) && tenantCell(queue, letter, {state: "dead"}),
    element("td", dateText(letter.failed_at)), isOfTasks(queue) && stored("td", letter.task ?? ""),
    element("td", number(letter.attempts), "number"), stored("td", letter.error, "error"), element("td", mayWrite && letterButtons(queue, letter, removed), "actions"),
  ], "opens", {failedAt: letter.failed_at ?? 0});
  return row;
}

/** The buttons of a dead job in any list. Only such a job has `seen`. */
function letterButtons(queue, letter, changed) {
  const change = action => async () => {
    if (action === "discard" && !await confirmed("Discard this job?", element("p", jobLabel(letter)), "Discard")) return;
    const answer = await ask("console/dead-letters", queue, {action, name: letter.name, seen: letter.seen});
    if (answer.detail) return showQueueFailure(answer);
    notify(action === "retry" ? "Queued again." : "Discarded.");
    changed();
  };
  return letter.seen ? [actionButton("Retry", change("retry")), actionButton("Discard", change("discard"), "danger")] : [];
}

// The selected queue --------------------------------------------------------------------------------------------------

const showQueueFailure = answer => showFailure("The request has failed", answer, reloadQueues);

function openJob(source, job) {
  const attempts = counted(job.attempts, "attempt"), when = job.failed_at == null ? "" : ` at ${dateText(job.failed_at)}`;
  const summary = job.seen ? `It failed${when} after ${attempts}.` : job.state && `It is ${job.state}, with ${attempts}.`;
  const traceback = job.traceback && element("pre", job.traceback, "traceback");
  const title = ["Job ", stored("span", job.id), job.task && ` of task ${job.task}`, ...tenantScope(job)];
  const known = [summary && element("p", summary, "quiet"), job.error && element("pre", job.error, "error"), traceback];
  const dialog = readInDialog(title, known, get => readItem(get, {kind: "rows", source}, job.body), "This job does not exist any more.", () => ({}));
  if (traceback) traceback.scrollTop = traceback.scrollHeight;
  return dialog;
}

/** `isEntered`: the user comes from another page. */
function showQueues(query, isEntered) {
  selectedQueue = query.has("queue") ? {source: query.get("source"), queue: query.get("queue")} : null;
  if (isEntered) listQueues(); else [...$("queue-list").rows].forEach(markSelectedQueue);
  queueQuery = query;
  $("queues").classList.toggle("has-item", Boolean(selectedQueue));
  showSelectedQueue();
}

function showSelectedQueue() {
  const showsJobs = Boolean(selectedQueue) && queueQuery.get("view") !== "letters";
  const showsLetters = Boolean(selectedQueue) && !showsJobs;
  if (!showsJobs) jobPager.end();
  if (!showsLetters) letterPager.end();
  [$("jobs").hidden, $("letters").hidden, $("no-queue").hidden] = [!showsJobs, !showsLetters, Boolean(selectedQueue)];
  readActivity();
  if (showsJobs) listJobs(selectedQueue, Object.fromEntries(["task", "state", "tenant"].map(part => [part, queueQuery.get(part) || null])));
  if (showsLetters) listDeadLetters(selectedQueue);
}

function reloadQueues() {
  listQueues();
  showSelectedQueue();
}

$("reload-queues").addEventListener("click", reloadQueues);
poll($("dead-counts"), "dead-counts", showDeadCounts, DEAD_COUNTS_EVERY_MS);
