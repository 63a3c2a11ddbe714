// The address. Its `link` is the page with its filters and its selection. Further parameters hold the positions and the dialog.
// While dialogs are open, the history has one further entry, so that Back closes them.

const PAGES = {data: showData, queues: showQueues, tenants: showTenants, overview: showOverview};
const OUTSIDE_LINK = /^(?:top\.|rows\.|dialog$)/;
const SCROLL_REST_MS = 200; // browsers limit how often a page may change its address

let shown = {page: null, link: null};
let nextLink = null; // it waits until the entry of the dialogs is left
let routing = null; // a change of the address that may wait for the user's answer
let isGoingBack = false; // the page has asked for that itself
let scrollTimer = null;

const hashOf = (page, parameters) => `#${page}?${new URLSearchParams(parameters)}`.replace(/\?$/, "");

function parsed(hash) {
  const all = new URLSearchParams(/\?(.*)/.exec(hash)?.[1]), query = new URLSearchParams([...all].filter(([name]) => !OUTSIDE_LINK.test(name)));
  const page = Object.keys(PAGES).find(one => hash.startsWith(`#${one}`)) ?? (seesCluster ? "overview" : "data");
  return {page, all, query, link: hashOf(page, query)};
}

/** Go to a link. Returns false if it is shown already. */
function visit(link) {
  if (parsed(link).link === shown.link) return false;
  [nextLink, wantedDialog] = [link, null];
  writeAddress();
  return true;
}

/** Record in the link what the page shows already, without a new entry of the history. */
function amendLink(changes) {
  shown = parsed(hashOf(shown.page, queryOf({...Object.fromEntries(shown.query), ...changes})));
  writeAddress();
}

function goBack() {
  isGoingBack = true;
  history.back();
}

/** Make the history agree with the page. An entry that the page has shown has a `state`. */
function writeAddress() {
  if (isGoingBack || routing) return;
  const [dialog] = openDialogs(), hasDialog = Boolean(dialog) || wantedDialog !== null, name = wantedDialog ?? dialog?.dataset.name;
  if (history.state?.hasDialog && !hasDialog) return goBack();
  if (nextLink) {
    history.pushState(null, "", nextLink);
    nextLink = null;
    return route(false);
  }
  const parameters = [...shown.query, ...positionParameters()], withDialog = hashOf(shown.page, [...parameters, ...name ? [["dialog", name]] : []]);
  const hash = history.state?.hasDialog ? withDialog : hashOf(shown.page, parameters);
  if (!history.state || hash !== location.hash) history.replaceState(history.state ?? {}, "", hash);
  if (hasDialog && !history.state.hasDialog) history.pushState({hasDialog}, "", withDialog);
  $(`to-${shown.page}`).href = shown.link;
}

/** Show what the address names. The other pages only hide the data, so a draft there survives a visit to them. */
async function route(isTraversal) {
  const target = parsed(location.hash), isOther = target.link !== shown.link, isOwn = isGoingBack && !isOther;
  isGoingBack = false;
  if (isOwn) return writeAddress();
  const own = routing = {}, leavesItem = isOther && target.page === "data" && !namesShownItem(target.query);
  openDialogs().filter(dialog => !hasDraft(dialog)).forEach(closeDialog);
  const drafts = [...openDialogs(), ...leavesItem ? [$("detail")] : []].filter(hasDraft);
  const isAllowed = !drafts.length || await mayLeave(...drafts);
  if (routing !== own) return;
  if (isAllowed) {
    openDialogs().forEach(closeDialog);
    if (isOther) show(target, isTraversal);
    wantedDialog = target.all.get("dialog");
  } else if (isOther) {
    if (history.state) history.pushState({}, "", shown.link); else goBack();
  }
  routing = null;
  settle();
}

function show(target, isTraversal) {
  const before = shown, {page, query, link} = shown = target;
  positions.forEach(one => one.remember());
  readPositions(target.all);
  windowPosition.open(page === "overview" ? page : link);
  for (const one of fixedPositions) if (one.key === null && $(page).contains(one.scroller)) one.open(one.name);
  for (const one of Object.keys(PAGES)) {
    $(one).hidden = one !== page;
    markCurrent($(`to-${one}`), one === page);
  }
  PAGES[page](query, page !== before.page);
  tickParts();
  changeWork(before.link, link, isTraversal);
}

/** It runs after each change of the page, so no part has to care about the user's place. */
function settle() {
  positions.forEach(one => one.restore());
  if (!routing) openWantedDialog();
  keepFocus();
  writeAddress();
}

document.addEventListener("click", event => {
  const link = event.target.closest("a[href^='#']");
  if (!link || event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
  event.preventDefault();
  visit(link.getAttribute("href"));
});
document.addEventListener("scroll", () => {
  positions.forEach(one => one.remember());
  clearTimeout(scrollTimer);
  scrollTimer = setTimeout(writeAddress, SCROLL_REST_MS);
}, {capture: true});
addEventListener("popstate", () => route(true));
addEventListener("resize", settle);
new MutationObserver(settle).observe(document.body, {subtree: true, childList: true, attributeFilter: ["class", "hidden", "disabled", "data-name"]});
new ResizeObserver(([{target}]) => document.documentElement.style.setProperty("--header", `${target.offsetHeight}px`)).observe(document.querySelector("header"));
history.scrollRestoration = "manual";
route(false);
