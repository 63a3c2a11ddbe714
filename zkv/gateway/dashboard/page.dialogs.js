// The dialogs. None drops what the user has typed without a question.

let wantedDialog = null; // the address names it, and the page is still loading

const openDialogs = () => [...document.querySelectorAll("dialog")];
const hasDraft = within => [...within.querySelectorAll(".editor :is(input, textarea)")].some(one => one.value !== one.defaultValue);
const mayLeave = async (...boxes) => !boxes.some(hasDraft) || await confirmed("Discard your changes?", "They are not saved.", "Discard", "Keep editing");
const focusEditor = dialog => (controlsIn(dialog).find(one => one.closest(".editor")) ?? controlsIn(dialog)[0])?.focus();

function openDialog(title, content, className) {
  const heading = element("h2", title), dialog = element("dialog", [heading, ...content], className, {ariaLabel: heading.textContent});
  dialog.addEventListener("cancel", event => { event.preventDefault(); dismiss(dialog); });
  dialog.addEventListener("close", () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

function closeDialog(dialog) {
  dialog.close();
  dialog.remove();
}

async function dismiss(dialog) {
  if (await mayLeave(dialog)) closeDialog(dialog);
}

/**
 * Let a `control` open a dialog that the address holds by this `name`. `open` returns the dialog, unless the user refuses.
 * Anyone can send a link, so opening it must change no data. Questions have no name, and a reload withdraws them.
 */
function opening(control, name, open) {
  control.dataset.dialog = name;
  control.onclick = () => {
    const named = dialog => { if (dialog) dialog.dataset.name = name; }, opened = open();
    if (opened instanceof Promise) opened.then(named); else named(opened);
  };
  return control;
}

function openWantedDialog() {
  if (wantedDialog === null || isLoading()) return;
  const control = [...shownPage().querySelectorAll("[data-dialog]")].find(one => one.dataset.dialog === wantedDialog && !one.hidden);
  wantedDialog = null;
  if (!control) return notify("What the address names is not in this list any more.");
  control.focus({preventScroll: true});
  control.click();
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

// A browser lets a page refuse only the first of several `cancel` events, so the key is handled here.
document.addEventListener("keydown", event => {
  const dialog = openDialogs().at(-1);
  if (event.key !== "Escape" || !dialog) return;
  event.preventDefault();
  dismiss(dialog);
});
addEventListener("beforeunload", event => { if (hasDraft(document)) event.preventDefault(); });
