"use strict";

// What all parts of the page share. Names, keys and values are only ever set as text.

const NOTICE_MS = 2_500;
const ANSWER_MS = 30_000; // a connection can be lost without a sign

const $ = id => document.getElementById(id);
const seesCluster = document.body.classList.contains("sees-cluster");

// Elements ------------------------------------------------------------------------------------------------------------

/** `content`: a text, an element, or a list of those in which empty ones are left out. */
function element(name, content, className, properties) {
  const made = Object.assign(document.createElement(name), properties);
  made.append(...[content].flat().filter(Boolean));
  if (className) made.className = className;
  return made;
}

const button = (label, onclick, className) => element("button", label, className, {type: "button", onclick});
const option = (label, value) => element("option", label.replaceAll("  ", " \u00a0"), "", {value}); // a browser joins plain spaces here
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
async function ask(path, parameters, body, signal) {
  const post = body && {method: "POST", headers: {"Content-Type": "application/json"}, body: JSON.stringify(body)};
  const ends = AbortSignal.any([AbortSignal.timeout(ANSWER_MS), signal].filter(Boolean));
  try {
    return await (await fetch(urlOf(path, parameters), {...post, signal: ends})).json();
  } catch {
    return {detail: "the gateway does not answer", effect: body ? "unknown" : "none"};
  }
}

/** Only the advice for a wrong input is shown. The other advice is written for programs. */
function problemText({detail, effect, error, advice}) {
  const sentence = text => `${text[0].toUpperCase()}${text.slice(1).replace(/\.$/, "")}.`;
  const texts = [detail, error === "InvalidRequest" && advice, effect === "unknown" && "the change may have been made"];
  return texts.filter(Boolean).map(sentence).join(" ");
}

const dataLink = ({kind, source, search, name, within}) => `#data?${queryOf({kind, source, search: search || null, name, within: within || null})}`;

/** The gateway sends the plain name of each `tenant`. A `source`, or the `name` of a job, has it with escapes, and is not for display. */
function sourceLabel({kind, source, collection, tenant}) {
  return kind === "redis" ? `database ${source}` : tenant ? `${collection} of ${tenant}` : source;
}

const tenantScope = ({tenant}) => tenant ? [" of the tenant ", stored("b", tenant)] : [];
const jobLabel = job => [stored("span", job.id), ...tenantScope(job)];
