// The work queues with their counts, and the dead letters of the selected queue.

const JOB_STATES = ["ready", "delayed", "claimed", "dead"];

let queueTables = []; // the tables that can have queues, and that the user may read
let selectedQueue = null; // `source` is its table or app, and `queue` its name

const queueLink = ({source, queue}) => `#queues?${queryOf({source, queue})}`;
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
    "td", number(item[state]) + (item.at_least.includes(state) ? "+" : ""), `number ${!item[state] ? "quiet" : state === "dead" ? "bad" : ""}`));
  const name = element("td", Object.assign(stored("a", item.queue), {href}), "", {title: item.queue});
  const row = element("tr", [name, element("td", item.source), ...counts], "opens", {onclick: () => { location.hash = href; }});
  markSelectedQueue(row);
  return row;
}

const markSelectedQueue = row => markCurrent(row, selectedQueue && row.querySelector("a").getAttribute("href") === queueLink(selectedQueue));

function listDeadLetters() {
  if (!selectedQueue) return $("letters").replaceChildren(element("p", "Select a queue to see its dead letters.", "empty"));
  const {source, queue} = selectedQueue;
  const body = element("tbody"), status = element("span", "", "quiet", {role: "status"}), more = button("");
  const head = element("thead", element("tr", [element("th", "id"), element("th", "attempts", "number"), element("th", "error")]));
  $("letters").replaceChildren(
    element("div", element("h2", ["Dead letters of ", stored("span", queue)]), "bar"),
    element("div", element("table", [head, body]), "scroll"), element("div", [status, more], "bar foot"));
  const row = letter => element("tr", [
    element("td", stored("button", letter.name)), element("td", number(letter.attempts), "number"), stored("td", letter.error),
  ], "opens", {onclick: () => openDeadLetter(source, letter)});
  new Pager(body, status, more, "dead letter", undefined, row, "This queue has no dead letters.")
    .begin(cursor => ask("console/dead-letters", {source, queue, cursor}));
}

async function openDeadLetter(source, letter) {
  const {item, ...problem} = await readItem({kind: "rows", source}, letter.body);
  if (!item) return notify(problem.detail ? problemText(problem) : "This job does not exist any more.");
  const attempts = letter.attempts != null && element("p", `It failed after ${counted(letter.attempts, "attempt")}.`, "quiet");
  editInDialog(["Job ", stored("span", letter.name)], {item, fields: [attempts, letter.error && element("pre", letter.error, "error")]});
}

/** `isEntered`: the user comes from another page. */
function showQueues(query, isEntered) {
  selectedQueue = query.has("queue") ? {source: query.get("source"), queue: query.get("queue")} : null;
  if (isEntered) listQueues(); else [...$("queue-list").rows].forEach(markSelectedQueue);
  listDeadLetters();
}

$("reload-queues").addEventListener("click", () => { listQueues(); listDeadLetters(); });
