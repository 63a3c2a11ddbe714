// The jobs of the selected queue. Those of tasks have actions: on one of them, on all of a filter, and on the queue.

const JOB_ACTIONS = {
  run_now: {one: "Run now", all: "Run all now", done: "made due"},
  cancel: {one: "Cancel", all: "Cancel all", done: "cancelled", style: "danger"},
  requeue: {all: "Retry all", done: "queued again"},
  discard: {all: "Discard all", done: "discarded", style: "danger"},
};

const STATES_OF_TASKS = ["queued", "held", "delayed", "retrying", "running", "dead"];
const PLAIN_STATES = ["ready", "delayed", "claimed", "dead"];

const jobPager = new Pager($("job-list"), $("job-progress"), $("more-jobs"), "job", undefined, null, "No job matches.");
const wordList = new Intl.ListFormat("en-GB");

/** Each button keeps the queue and the filter of its list, so an action never applies to another one. */
function listJobs(queue, filter) {
  $("jobs-queue").replaceChildren(stored("span", queue.queue), ...tenantScope(filter));
  $("to-letters").href = queueLink(queue, filter.tenant ? {tenant: filter.tenant, state: "dead"} : {view: "letters"});
  Object.assign($("to-all-tenants"), {href: queueLink(queue, {...filter, tenant: null}), hidden: !filter.tenant});
  $("job-task").value = filter.task ?? "";
  $("jobs").classList.toggle("plain", !isOfTasks(queue));
  $("job-content").textContent = isOfTasks(queue) ? "arguments" : "value";
  $("job-state").replaceChildren(option("Any state", ""), ...(isOfTasks(queue) ? STATES_OF_TASKS : PLAIN_STATES).map(state => option(state, state)));
  $("job-state").value = filter.state ?? "";
  if (jobPager.part.key !== queueLink(queue, filter)) $("job-actions").replaceChildren();
  $("job-actions").hidden = false;
  // Otherwise a user could type a name, and then cancel the jobs of every task.
  $("job-task").oninput = () => { $("job-actions").hidden = $("job-task").value !== (filter.task ?? ""); };
  $("paused").hidden = true;
  let statesOf = null; // for each action, if the user may write
  jobPager.show = job => jobRow(queue, filter, job, statesOf);
  jobPager.begin(queueLink(queue, filter), async (get, cursor) => {
    const answer = await get("console/jobs", {...queue, ...filter, cursor});
    if (answer.detail || cursor) return answer;
    $("paused").hidden = !answer.is_paused;
    statesOf = answer.may_write ? answer.states_of ?? {} : null;
    if (answer.may_write && isOfTasks(queue)) {
      $("job-actions").replaceChildren(...bulkButtons(queue, filter, statesOf));
      if (!filter.tenant) $("job-actions").append(pauseButton(queue, answer.is_paused)); // a pause applies to all tenants
    }
    return answer;
  });
}

/** The second click of a double click is ignored, because it can hit a button that has taken the place of this one. */
function actionButton(label, act, style) {
  const made = button(label, async event => {
    if (event.detail > 1 || made.ariaDisabled) return;
    made.ariaDisabled = "true"; // a disabled button would lose the focus
    await act();
    made.ariaDisabled = null;
  }, style);
  return made;
}

function pauseButton(queue, isPaused) {
  const made = actionButton(isPaused ? "Resume queue" : "Pause queue", async () => {
    const answer = await ask("console/pause", queue, {is_paused: !isPaused});
    if (answer.detail) showQueueFailure(answer); else reloadQueues();
  });
  made.dataset.focus = "pause";
  return made;
}

// One job -------------------------------------------------------------------------------------------------------------

function jobRow(queue, filter, job, statesOf) {
  const changed = () => {
    row.remove();
    reloadQueues();
  };
  const change = async action => {
    const question = element("div", [element("p", jobLabel(job)), stored("p", `${job.task} ${job.preview ?? ""}`)]);
    if (action === "cancel" && !await confirmed("Cancel this job?", question, "Cancel job", "Back")) return;
    const answer = await ask("console/job", queue, {action, name: job.name});
    if (answer.detail) return showQueueFailure(answer);
    notify(`The job was ${JOB_ACTIONS[action].done}.`);
    changed();
  };
  const actions = Object.entries(JOB_ACTIONS).filter(([action, {one}]) => one && statesOf?.[action]?.includes(job.state))
    .map(([action, {one, style}]) => actionButton(one, () => change(action), style));
  if (statesOf) actions.push(...letterButtons(queue, job, changed));
  const task = job.task && Object.assign(stored("a", job.task), {href: queueLink(queue, {...filter, task: job.task})});
  const row = element("tr", [
    idCell(queue, job), tenantCell(queue, job, filter), element("td", task, "task"), element("td", job.state, job.state === "dead" ? "bad" : ""),
    element("td", number(job.attempts), "number"), element("td", dateText(job.due_at)),
    job.preview == null ? element("td", "Click to read them.", "arguments quiet") : stored("td", job.preview, "arguments"),
    stored("td", job.error, "error"), element("td", actions, "actions"),
  ], "opens");
  return row;
}

// All jobs of a filter ------------------------------------------------------------------------------------------------

/** The actions on dead letters appear only if the filter has that state. */
function bulkButtons(queue, filter, statesOf) {
  return Object.entries(JOB_ACTIONS).flatMap(([action, {all, style}]) => {
    const states = statesOf[action].filter(state => filter.state ? state === filter.state : state !== "dead");
    const scope = element("p", [
      `This applies to all ${wordList.format(states)} jobs of `, filter.task ? stored("b", filter.task) : element("b", "every task"),
      " in ", stored("span", queue.queue), ...tenantScope(filter), ` (${ownerLabel(queue.source)}), also to those that are not listed yet.`]);
    const act = async () => await confirmed(`${all}?`, scope, all, "Back") && changeAllJobs(queue, filter, action);
    return states.length ? [actionButton(all, act, style)] : [];
  });
}

/** Each request changes one batch, so the work ends when the user stops it or closes the page. */
async function changeAllJobs(queue, filter, action) {
  const {all, done} = JOB_ACTIONS[action];
  let count = 0, answer = {}, isStopped = false;
  const status = element("p", "", "", {role: "status"}), bar = element("progress"), stop = button("Stop", () => { isStopped = true; });
  const dialog = openDialog(all, [status, bar, element("div", [element("span"), stop], "bar foot")], "question");
  do {
    status.textContent = `${counted(count, "job")} ${done} so far…`;
    answer = await ask("console/jobs", {...queue, ...filter}, {action, cursor: answer.cursor});
    count += answer.count ?? 0;
  } while (answer.cursor && !isStopped && dialog.open);
  const total = `${counted(count, "job")} ${done}.`;
  status.textContent = answer.detail ? `At least ${total} ${problemText(answer)}` : `${answer.cursor ? "Stopped" : "Finished"}: ${total}`;
  status.className = answer.detail ? "bad" : "";
  bar.remove();
  Object.assign(stop, {textContent: "Close", onclick: () => closeDialog(dialog)});
  if (!dialog.open) notify(status.textContent);
  reloadQueues();
}

function applyJobFilter(event) {
  event.preventDefault();
  const link = queueLink(selectedQueue, {task: $("job-task").value.trim() || null, state: $("job-state").value || null, tenant: queueQuery.get("tenant")});
  if (!visit(link)) showSelectedQueue();
}

$("job-filter").addEventListener("submit", applyJobFilter);
$("job-state").addEventListener("change", applyJobFilter);
