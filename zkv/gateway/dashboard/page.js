"use strict";

// What all parts of the page share. Names, keys and values are only ever set as text.

const NOTICE_MS = 2_500;
const PAGE_ITEMS = 50; // a search goes on until it has found so many,
const PAGE_REQUESTS = 120; // or has sent so many requests

const $ = id => document.getElementById(id);

// Elements ------------------------------------------------------------------------------------------------------------

/** `content`: a text, an element, or a list of those in which empty ones are left out. */
function element(name, content, className, properties) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...[content].flat().filter(Boolean));
  if (className) made.className = className;
  return made;
}

const button = (label, onclick, className) => element("button", label, className, {type: "button", onclick});
const badge = text => element("span", text, `badge ${text}`);

/** Stored text in one line, with its escapes marked. */
function stored(name, text, className = "") {
  const parts = text.replace(/\n/g, " ↵ ").split(/((?:\\x[0-9a-f]{2})+)/);
  return element(name, parts.map((part, at) => at % 2 ? element("mark", part) : part), `stored ${className}`.trim());
}

function markCurrent(link, isCurrent) {
  if (isCurrent) link.setAttribute("aria-current", "true"); else link.removeAttribute("aria-current");
}

let noticeTimer = null;

function notify(text) {
  Object.assign($("notice"), {textContent: text, hidden: false});
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => { $("notice").hidden = true; }, NOTICE_MS);
}

function drawn(name, attributes) {
  const made = document.createElementNS("http://www.w3.org/2000/svg", name);
  for (const [key, value] of Object.entries(attributes)) made.setAttribute(key, value);
  return made;
}

function pairs(list, rows) {
  const parts = rows.map(([name, value]) => {
    const [term, detail] = [element("dt", name), element("dd")];
    detail.append(value);
    return [term, detail];
  });
  return list.classList.contains("figures")
    ? list.replaceChildren(...parts.map(pair => { const group = element("div"); group.append(...pair); return group; }))
    : list.replaceChildren(...parts.flat());
}

/** Show rows in a table. Only cells that differ are changed, so that a selection in the others stays. */
function fill(table, columns, rows, empty) {
  if (!table.tHead) {
    table.createTHead().insertRow().append(...columns.map(([title, , kind]) => element("th", title, kind)));
    table.createTBody();
  }
  table.tHead.hidden = !rows.length;
  const body = table.tBodies[0];
  const lines = rows.length ? rows.map(row => columns.map(([, value, kind]) => cell(value(row), kind))) : [[cell(empty, "quiet")]];
  while (body.rows.length > lines.length) body.deleteRow(-1);
  lines.forEach((cells, at) => {
    const line = body.rows[at] ?? body.insertRow();
    while (line.cells.length > cells.length) line.deleteCell(-1);
    cells.forEach(({text, kind}, place) => {
      const shown = line.cells[place] ?? line.insertCell();
      if (shown.textContent !== text) shown.textContent = shown.title = text;
      if (shown.className !== kind) shown.className = kind;
      shown.colSpan = rows.length ? 1 : columns.length;
    });
  });
}

function cell(value, kind = "") {
  const [text, mark] = Array.isArray(value) ? value : [value, ""];
  return {text: String(text ?? "–"), kind: mark ? `${kind} ${mark}`.trim() : kind};
}

// Texts ---------------------------------------------------------------------------------------------------------------

const rounded = new Intl.NumberFormat("en", {maximumSignificantDigits: 3});
const whole = new Intl.NumberFormat("en", {maximumFractionDigits: 0});
const number = value => value == null ? "–" : whole.format(value);
const milliseconds = value => value == null ? "–" : rounded.format(value);

const byName = new Intl.Collator("en", {numeric: true}).compare; // node2 before node10

function bytes(value) {
  if (value == null) return "–";
  const units = ["B", "KiB", "MiB", "GiB", "TiB"];
  const place = value < 1 ? 0 : Math.min(Math.floor(Math.log2(value) / 10), units.length - 1);
  return `${rounded.format(value / 1024 ** place)} ${units[place]}`;
}

function duration(seconds) {
  if (seconds == null) return "–";
  const [size, unit] = [[86_400, "d"], [3_600, "h"], [60, "min"]].find(([least]) => seconds >= 2 * least) ?? [1, "s"];
  return `${seconds < 2 ? rounded.format(seconds) : number(seconds / size)} ${unit}`;
}

const counted = (count, one, many = `${one}s`) => `${number(count)} ${count === 1 ? one : many}`;

// Requests ------------------------------------------------------------------------------------------------------------

const queryOf = parameters => new URLSearchParams(Object.entries(parameters).filter(([, value]) => value != null));

/** With the origin: a page whose URL has a user and a password cannot fetch relative addresses. */
const urlOf = (path, parameters = {}) => `${location.origin}/v1/${path}?${queryOf(parameters)}`;

/** The JSON of a response. Any failure is an object with `detail`, as the gateway sends it. `body` makes it a POST. */
async function ask(path, parameters, body) {
  const post = body && {method: "POST", headers: {"Content-Type": "application/json"}, body: JSON.stringify(body)};
  try {
    return await (await fetch(urlOf(path, parameters), post)).json();
  } catch {
    return {detail: "the gateway does not answer", effect: body ? "unknown" : "none"};
  }
}

function problemText({detail, effect}) {
  const sentence = `${detail[0].toUpperCase()}${detail.slice(1).replace(/\.$/, "")}.`;
  return effect === "unknown" ? `${sentence} The change may have been made.` : sentence;
}

const dataLink = ({kind, source, search, name}) => `#data?${queryOf({kind, source, search: search || null, name})}`;
const sourceLabel = ({kind, source}) => kind === "redis" ? `database ${source}` : source;

// Lists ---------------------------------------------------------------------------------------------------------------

/** Fills a list page by page. Each request does bounded work, so a search can need many. `order` compares two shown elements. */
class Pager {
  constructor(list, status, more, one, many, show, empty = "Nothing found.") {
    Object.assign(this, {list, status, more, one, many, show, empty, size: PAGE_ITEMS, order: null, run: null});
    more.onclick = () => { if (this.run.isBusy) this.run.isStopped = true; else this.next(); };
  }

  /** `read` gets a cursor, and returns `items` and the next `cursor`. */
  begin(read) {
    this.run = {read, cursor: null, names: new Set()};
    this.list.replaceChildren();
    this.next();
  }

  end() {
    this.run = null;
    this.more.hidden = true;
  }

  async next() {
    const run = Object.assign(this.run, {isBusy: true, isStopped: false, problem: null}), wanted = this.list.children.length + this.size;
    for (let requests = 1; run.isBusy; requests++) {
      this.describe();
      const answer = await run.read(run.cursor);
      if (run !== this.run || !this.list.isConnected) return;
      if (answer.detail) run.problem = problemText(answer); else run.cursor = answer.cursor;
      const items = (answer.items ?? []).filter(item => item.name == null || (!run.names.has(item.name) && run.names.add(item.name)));
      this.list.append(...items.map(this.show));
      if (this.order) this.list.append(...[...this.list.children].sort(this.order));
      run.isBusy = Boolean(run.cursor) && !run.problem && !run.isStopped && this.list.children.length < wanted && requests < PAGE_REQUESTS;
    }
    this.describe();
  }

  describe() {
    if (!this.run) return;
    const {isBusy, cursor, problem} = this.run, count = this.list.children.length, found = counted(count, this.one, this.many);
    const ended = count ? found : this.empty, stopped = count ? `${found} so far` : "No match yet. The search has not reached the end.";
    this.status.textContent = problem ?? (isBusy ? `Searching… ${count ? found : ""}` : cursor ? stopped : ended);
    this.status.className = problem ? "bad" : "quiet";
    Object.assign(this.more, {textContent: isBusy ? "Stop" : "More", hidden: !cursor});
  }
}
