// Everything that the page reads from the gateway is shown through a Part, and each long list through a Pager.

const TICK_MS = 1_000;
const RETRY_MS = 3_000;
const SLOW_MS = 3_000; // a first answer that takes longer is called late
const JUST_NOW_MS = 10_000; // younger data show no age
const OVERDUE_MS = 8_000; // beyond its interval; the gateway waits some seconds for a silent node
const PAGE_ITEMS = 50; // a search goes on until it has found so many,
const PAGE_REQUESTS = 120; // or has sent so many requests

const parts = new Set();

const isTemporary = ({status}) => status == null || status === 429 || status >= 500;
const isLoading = () => [...parts].some(part => part.boxes[0]?.closest("main:not([hidden])") && part.isPending);

/**
 * Data that load by themselves, in one or more `boxes`. A line above each box says how old they are, or why they are missing.
 * A box is hidden until it has data. It is grey while its last read has failed, or its next one is overdue.
 */
class Part {
  constructor(boxes, described = () => {}) {
    Object.assign(this, {boxes, described});
    this.lines = boxes.map(box => {
      const line = element("p", [element("span"), button("Try again", () => this.refresh())]);
      box.before(line);
      return line;
    });
    parts.add(this);
    this.end();
  }

  /**
   * `read` gets a function like `ask`, and returns its answer. `show` gets that, unless it is a failure or another load has begun.
   * The old data stay meanwhile if the `key` is that of the last load. With `retries`, a temporary failure repeats the read.
   */
  load(read, show, {key = null, everyMs = null, retries = true} = {}) {
    if (key === null || key !== this.key) this.end();
    Object.assign(this, {read, show, key, everyMs, retries});
    this.refresh();
  }

  /** A stream brings the data at this interval. Its owner calls `succeed` and `fail`. */
  listen(everyMs) {
    this.end();
    Object.assign(this, {everyMs, askedAt: Date.now()});
    this.describe();
  }

  end() {
    this.cancel();
    Object.assign(this, {read: null, key: null, everyMs: null, askedAt: null, readAt: null, problem: null, dueAt: Infinity});
    this.describe();
  }

  cancel() {
    this.request?.abort();
    this.request = null;
  }

  get isOnHiddenPage() {
    return Boolean(this.boxes[0]?.closest("main")?.hidden);
  }

  /** Whether data are missing that the user has asked for. */
  get isPending() {
    return this.askedAt !== null && (this.readAt === null || (Boolean(this.request) && !this.everyMs));
  }

  /** An answer can have the `age_s` that its data had in the gateway. */
  async refresh() {
    this.cancel();
    this.dueAt = 0;
    if (this.isOnHiddenPage) return;
    const {signal} = this.request = new AbortController(), askedAt = this.askedAt = Date.now();
    this.describe();
    const answer = await this.read((path, parameters) => ask(path, parameters, null, signal), signal);
    if (signal.aborted) return;
    this.request = null;
    if (answer.detail) {
      this.dueAt = this.everyMs || (this.retries && isTemporary(answer)) ? Date.now() + RETRY_MS : Infinity;
      return this.fail(answer);
    }
    this.dueAt = askedAt + (this.everyMs ?? Infinity);
    this.succeed(answer.readAt ?? askedAt - 1_000 * (answer.age_s ?? 0));
    this.show(answer);
  }

  succeed(readAt = Date.now()) {
    Object.assign(this, {readAt, problem: null});
    this.describe();
  }

  fail(problem) {
    this.problem = problem;
    this.describe();
  }

  /** A hidden page ends its reads, because a browser allows only six connections to a gateway. They begin anew when it is shown. */
  tick() {
    const isRemoved = this.boxes.some(box => !box.isConnected);
    if (this.isOnHiddenPage && this.read && this.everyMs) this.dueAt = 0;
    if (isRemoved || this.isOnHiddenPage) this.cancel();
    else if (!this.request && !document.hidden && Date.now() >= this.dueAt) this.refresh();
    if (isRemoved) parts.delete(this); else this.describe();
  }

  /** The `state` is idle, loading, missing, old or current. */
  describe() {
    const {readAt, askedAt, problem, everyMs} = this, ms = Date.now() - (readAt ?? askedAt), age = duration(Math.round(ms / 1_000));
    const isOverdue = everyMs !== null && ms > everyMs + OVERDUE_MS, cause = problem ? problemText(problem) : "The page waits for newer ones.";
    const [state, text] =
      readAt !== null ? (problem || isOverdue ? ["old", `These data are ${age} old. ${cause}`] : ["current", ms < JUST_NOW_MS ? "" : `read ${age} ago`])
      : problem ? ["missing", cause]
      : askedAt === null ? ["idle", ""]
      : ["loading", ms < SLOW_MS ? "Loading…" : `Loading… There is no answer after ${age}.`];
    for (const line of this.lines) {
      line.className = `reading ${state}`;
      if (line.firstChild.textContent !== text) line.firstChild.textContent = text;
      line.lastChild.hidden = !(problem && this.read && isTemporary(problem));
    }
    for (const box of this.boxes) {
      box.classList.toggle("is-unknown", readAt === null);
      box.classList.toggle("is-old", state === "old");
    }
    this.described(state, age, cause);
  }
}

const tickParts = () => parts.forEach(part => part.tick());
setInterval(tickParts, TICK_MS);
document.addEventListener("visibilitychange", tickParts);

/**
 * Fills a list page by page. Each request does bounded work, so a search can need many. `order` compares two shown elements.
 * The address has its position under the list's `data-name`.
 */
class Pager {
  constructor(list, status, more, one, many, show, empty = "Nothing found.") {
    const scroller = list.closest(".scroll") ?? list;
    Object.assign(this, {list, scroller, status, more, one, many, show, empty, size: PAGE_ITEMS, order: null, run: null, part: new Part([scroller])});
    more.onclick = () => { if (this.run.isBusy) this.run.isStopped = true; else this.next(); };
    const addedRows = () => { const rows = Math.min(list.children.length, this.run.wanted); return rows > this.size ? rows : 0; };
    this.position = new Position(list.dataset.name, scroller, () => this.run?.isShown, addedRows);
    list.classList.add("rows");
  }

  /**
   * `read` gets a function like `ask` and a cursor, and returns `items` and the next `cursor`.
   * The `key` names what is listed. A list that was shown before gets its length and its place again.
   */
  begin(key, read, retries = true) {
    this.position.open(key);
    const {top, rows} = this.position.wanted, returns = key === this.part.key || top > 0 || rows > 0;
    if (key !== this.part.key) this.list.replaceChildren();
    const run = this.run = {read, returns, cursor: null, names: new Set(), rows: [], count: 0, wanted: Math.max(this.size, rows)};
    this.describe();
    this.part.load((get, signal) => this.fill(run, get, signal), () => this.describe(), {key, retries});
  }

  end() {
    this.position.open(null);
    this.run = null;
    this.part.end();
    this.list.replaceChildren();
    this.describe();
  }

  next() {
    this.run.wanted = this.run.count + this.size;
    this.part.refresh();
  }

  /** The list is as old as its first page. One that returns to its place shows the new rows only when it has all of them. */
  async fill(run, get, signal) {
    Object.assign(run, {isBusy: true, isStopped: false, hasFailed: false});
    for (let requests = 1; run.isBusy; requests++) {
      this.describe();
      const askedAt = Date.now(), answer = await run.read(get, run.cursor);
      if (signal.aborted) return {};
      if (answer.detail) {
        Object.assign(run, {isBusy: false, hasFailed: true});
        this.describe();
        return answer;
      }
      const items = answer.items.filter(item => item.name == null || (!run.names.has(item.name) && run.names.add(item.name)));
      run.rows.push(...items.map(this.show));
      Object.assign(run, {cursor: answer.cursor, count: run.count + items.length, readAt: run.readAt ?? askedAt - 1_000 * (answer.age_s ?? 0)});
      run.isBusy = Boolean(run.cursor) && !run.isStopped && run.count < run.wanted && requests < PAGE_REQUESTS;
      if (!run.isBusy || (run.rows.length && (run.isShown || !run.returns))) this.showRows(run);
    }
    return {readAt: run.readAt};
  }

  /** A narrow screen shows the title of its column in each cell. */
  showRows(run) {
    const titles = [...this.list.closest("table")?.tHead.rows[0].cells ?? []].map(one => one.textContent);
    for (const row of run.rows) [...row.cells ?? []].forEach((one, at) => { one.dataset.title = titles[at] ?? ""; });
    if (!run.isShown) this.list.replaceChildren();
    this.list.append(...run.rows.splice(0));
    if (this.order) this.list.append(...[...this.list.children].sort(this.order));
    this.part.succeed(run.readAt);
    run.isShown = true;
  }

  describe() {
    const {isBusy, isShown, hasFailed, cursor} = this.run ?? {}, count = isShown ? this.list.children.length : 0, found = counted(count, this.one, this.many);
    const ended = count ? found : this.empty, stopped = count ? `${found} so far` : "No match yet. The search has not reached the end.";
    this.status.textContent = isBusy ? `Searching… ${count ? found : ""}` : !isShown ? "" : cursor ? stopped : ended;
    Object.assign(this.more, {textContent: isBusy ? "Stop" : "More", hidden: !cursor || hasFailed});
  }
}
