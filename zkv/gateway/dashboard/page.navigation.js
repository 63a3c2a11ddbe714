// The dialogs, and the changes between pages. Neither drops what the user has typed without a question.

const PAGES = {data: showData, queues: showQueues, tenants: showTenants, overview: () => {}};

const pageTops = new Map(); // to which the window was scrolled, by page
let shownHash = "";

const openDialogs = () => [...document.querySelectorAll("dialog")];
const hasDraft = within => [...within.querySelectorAll(".editor :is(input, textarea)")].some(one => one.value !== one.defaultValue);
const mayLeave = async (...boxes) => !boxes.some(hasDraft) || await confirmed("Discard your changes?", "They are not saved.", "Discard");

// Dialogs -------------------------------------------------------------------------------------------------------------

function openDialog(title, content, className) {
  const dialog = element("dialog", [element("h2", title), ...content], className);
  dialog.addEventListener("cancel", event => dismiss(event, dialog));
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

function closeDialog(dialog) {
  dialog.close();
  dialog.remove();
}

async function dismiss(event, dialog) {
  event.preventDefault();
  if (await mayLeave(dialog)) closeDialog(dialog);
}

function confirmed(title, text, action, refusal = "Cancel") {
  return new Promise(resolve => {
    const end = answer => () => { resolve(answer); closeDialog(dialog); };
    const buttons = element("div", [element("span"), button(refusal, end(false)), button(action, end(true), "primary danger")], "bar foot");
    const dialog = openDialog(title, [typeof text === "string" ? element("p", text) : text, buttons], "question");
    dialog.addEventListener("close", () => resolve(false));
  });
}

function showFailure(title, answer, closed = () => {}) {
  const dialog = openDialog(title, [element("p", problemText(answer)), button("Close", () => closeDialog(dialog))], "question");
  dialog.addEventListener("close", closed);
}

// Pages ---------------------------------------------------------------------------------------------------------------

/** Show what the address names, and close all dialogs. The other pages only hide the data, so a draft there survives a visit to them. */
async function route() {
  const hash = location.hash, query = new URLSearchParams(hash.slice(hash.indexOf("?") + 1));
  const name = Object.keys(PAGES).find(one => hash.startsWith(`#${one}`)) ?? (seesCluster ? "overview" : "data");
  openDialogs().filter(dialog => !hasDraft(dialog)).forEach(closeDialog);
  const isAllowed = await mayLeave(...openDialogs(), ...name === "data" && !namesShownItem(query) ? [$("detail")] : []);
  if (hash !== location.hash) return;
  if (!isAllowed) return history.replaceState(null, "", shownHash || "#");
  openDialogs().forEach(closeDialog);
  shownHash = hash;
  const before = document.querySelector("main:not([hidden])")?.id;
  pageTops.set(before, scrollY);
  for (const one of Object.keys(PAGES)) {
    $(one).hidden = one !== name;
    markCurrent($(`to-${one}`), one === name);
  }
  PAGES[name](query, name !== before);
  tickParts();
  scrollTo(0, pageTops.get(name) ?? 0);
}

// A browser lets a page refuse only the first of several `cancel` events, so the key is handled here.
document.addEventListener("keydown", event => {
  const dialog = openDialogs().at(-1);
  if (event.key === "Escape" && dialog) dismiss(event, dialog);
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.altKey || event.target.matches("input, select, textarea")) return;
  event.preventDefault();
  (!$("data").hidden ? $("search") : !$("tenants").hidden ? $("tenant-search") : $("key")).focus();
});
addEventListener("beforeunload", event => { if (hasDraft(document)) event.preventDefault(); });
addEventListener("hashchange", route);
history.scrollRestoration = "manual";
route();
