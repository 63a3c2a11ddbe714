// Keeps the focus where the user works, also when that control is replaced or hidden, and moves it through lists.
// A list has the class `rows`. Tab stops at one of its rows, and the arrow keys reach the others.

const CONTROLS = "a[href], button, input, select, textarea, summary, pre[tabindex]";
const ROW_STEPS = {ArrowDown: 1, ArrowUp: -1, End: Infinity, Home: -Infinity};

const worksByLink = new Map(); // where the user worked on leaving each address
let work = null; // the control that the user has used last, and what identifies its successor
let standIn = null; // a section that has the focus until that successor appears

const shownPage = () => document.querySelector("main:not([hidden])");
const isUsable = control => control !== document.body && control.checkVisibility({visibilityProperty: true}) && !control.disabled;
const allControlsIn = box => box.matches(CONTROLS) ? [box] : [...box.querySelectorAll(CONTROLS)];
const controlsIn = box => box ? allControlsIn(box).filter(isUsable) : [];

/** Controls with the same `data-focus` can take each other's place. */
const labelOf = control => control && (control.dataset.focus ?? control.dataset.dialog ?? control.getAttribute("href") ?? control.ariaLabel ?? control.textContent);
const rowLabel = row => labelOf(allControlsIn(row)[0]);

function workAt(control) {
  const row = control.closest(".rows > *");
  return {
    control, label: labelOf(control), box: control.parentElement.closest("[id]"), section: control.closest("section"),
    row: row && {label: rowLabel(row), at: [...row.parentElement.children].indexOf(row)},
  };
}

/** If its row is gone, it is the first control of the next row. That one changes no data, so a repeated key does no harm. */
function successor({control, label, box, row}) {
  if (isUsable(control)) return control;
  const sameIn = within => controlsIn(within).find(one => labelOf(one) === label);
  if (!row) return sameIn(box);
  const rows = [...box.querySelectorAll(box.matches(".rows") ? ":scope > *" : ".rows > *")], same = rows.find(one => rowLabel(one) === row.label);
  return sameIn(same) ?? controlsIn(same ?? rows[row.at] ?? rows.at(-1))[0];
}

function focusWork() {
  const found = successor(work), sections = [work.section, ...shownPage().querySelectorAll("section")];
  standIn = found ? null : sections.find(section => section?.checkVisibility());
  if (standIn && !standIn.hasAttribute("tabindex")) standIn.tabIndex = -1;
  (found ?? standIn)?.focus({preventScroll: true});
}

function keepFocus() {
  const focused = document.activeElement, dialog = openDialogs().at(-1);
  if (dialog) return dialog.contains(focused) && isUsable(focused) || focusEditor(dialog);
  if (work && (focused === standIn || !isUsable(focused))) focusWork();
}

/** The page has changed its address. `isTraversal`: by Back or Forward. */
function changeWork(before, link, isTraversal) {
  if (work) worksByLink.set(before, work);
  if (!worksByLink.has(link) || (!isTraversal && isUsable(document.activeElement))) return;
  work = worksByLink.get(link);
  focusWork();
}

/** Tab stops at the row that has the focus, or else at the selected one, or else at the first one in view. */
function chooseTabStop(list) {
  const rows = [...list.children], {top} = (list.closest(".scroll, nav") ?? list).getBoundingClientRect();
  const isSelected = row => row.matches("[aria-current], :has([aria-current])");
  const usable = rows.filter(row => allControlsIn(row).length);
  const stop = usable.find(row => row.contains(document.activeElement)) ?? usable.find(isSelected) ?? usable.find(row => row.getBoundingClientRect().top >= top);
  for (const row of usable) for (const control of allControlsIn(row)) control.tabIndex = row === stop ? 0 : -1;
}

function stepInList(list, step) {
  const firsts = [...list.children].map(row => allControlsIn(row)[0]).filter(Boolean);
  const at = firsts.findIndex(first => first.closest(".rows > *").contains(document.activeElement));
  firsts[Math.max(0, Math.min(at + step, firsts.length - 1))].focus();
}

document.addEventListener("focusin", ({target}) => {
  if (target === standIn) return;
  standIn = null;
  if (target.closest("main")) work = workAt(target);
});
document.addEventListener("pointerdown", ({target}) => {
  if (target.closest("main")) work = target.closest(CONTROLS) && workAt(target.closest(CONTROLS));
});
document.addEventListener("keydown", event => {
  if (event.ctrlKey || event.metaKey || event.altKey) return;
  const list = event.target.closest(".rows");
  if (event.key === "Tab") {
    shownPage().querySelectorAll(".rows").forEach(chooseTabStop);
  } else if (list && list !== event.target && event.key in ROW_STEPS) {
    event.preventDefault();
    stepInList(list, ROW_STEPS[event.key]);
  } else if (event.key === "/" && !event.target.matches("input, select, textarea")) {
    event.preventDefault();
    [...shownPage().querySelectorAll("input")].find(isUsable)?.focus();
  }
});
// A click on a row is one on its first control.
document.addEventListener("click", ({target}) => {
  const first = !target.closest(CONTROLS) && target.closest("tr.opens")?.querySelector(CONTROLS);
  if (!first) return;
  first.focus({preventScroll: true});
  first.click();
});
