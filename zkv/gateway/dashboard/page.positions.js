// How far the window and each long list are scrolled. The address has this as `top.NAME`, and as `rows.NAME` the length
// of a list to which the user has added pages.

const positions = new Set();
const knownPositions = new Map(); // by the key of what was shown: its `top` and `rows`
const namedPositions = new Map(); // by name: those of the address that no Position has taken yet

/** The position of a `scroller`. It returns to the `wanted` one after each change of the page, until its content `isWhole`. */
class Position {
  constructor(name, scroller, isWhole = () => !isLoading(), rows = () => 0) {
    Object.assign(this, {name, scroller, isWhole, rows, key: null, wanted: null});
    positions.add(this);
  }

  /** The `key` names what the scroller shows from now on, and is null for nothing. */
  open(key) {
    this.remember();
    this.key = key;
    this.wanted = key === null ? null : knownPositions.get(key) ?? namedPositions.get(this.name) ?? {top: 0, rows: 0};
    if (this.wanted) knownPositions.set(key, this.wanted);
  }

  remember() {
    const {key, wanted, scroller} = this;
    if (key !== null && !wanted && scroller.checkVisibility()) knownPositions.set(key, {top: Math.round(scroller.scrollTop), rows: this.rows()});
  }

  restore() {
    if (!this.scroller.isConnected) return positions.delete(this);
    if (!this.scroller.checkVisibility()) return this.wanted ??= knownPositions.get(this.key);
    const {wanted} = this;
    if (wanted) this.scroller.scrollTop = wanted.top;
    if (wanted && (this.isWhole() || !(wanted.top || wanted.rows))) this.wanted = null;
    this.remember();
  }
}

function readPositions(query) {
  namedPositions.clear();
  const numberAt = parameter => Math.max(0, parseInt(query.get(parameter)) || 0);
  for (const [, name] of [...query.keys()].map(key => /^(?:top|rows)\.(.*)/.exec(key)).filter(Boolean)) {
    namedPositions.set(name, {top: numberAt(`top.${name}`), rows: numberAt(`rows.${name}`)});
  }
}

/** The parameters for the positions on the shown page. */
function positionParameters() {
  const open = [...positions].filter(({key, scroller}) => key !== null && scroller.isConnected && !scroller.closest("main")?.hidden);
  for (const {name} of open) namedPositions.delete(name);
  const all = [...namedPositions, ...open.map(({name, key}) => [name, knownPositions.get(key)])];
  return all.flatMap(([name, {top, rows}]) => [[`top.${name}`, top], [`rows.${name}`, rows]]).filter(([, value]) => value > 0);
}

const windowPosition = new Position("page", document.documentElement);
const fixedPositions = [...document.querySelectorAll("[data-position]")].map(box => new Position(box.dataset.position, box));

// During an outage a page can load for long, and the user must be able to scroll it meanwhile.
for (const name of ["wheel", "pointerdown", "keydown"]) {
  addEventListener(name, () => { for (const one of positions) if (one.scroller.scrollHeight > one.scroller.clientHeight) one.wanted = null; }, {passive: true});
}
