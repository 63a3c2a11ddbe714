// One row, Redis key or document: its editor, and the list of its elements.

// For each type of Redis collection: what an element, its name and its value are called, and what the search is.
const TYPES = {
  hash: {one: "field", name: "field", value: "value", search: "field: a prefix, or a pattern with *", isNamed: true},
  list: {one: "element", name: "index", value: "value", search: "first index"},
  set: {one: "member", name: "member", search: "member: a prefix, or a pattern with *"},
  zset: {one: "member", name: "member", value: "score", search: "member: a prefix, or a pattern with *", isNamed: true},
  stream: {one: "entry", many: "entries", name: "id", value: "fields", search: "first id", hint: "A line “field: value” for each field."},
};
const ESCAPES_HINT = "\\xNN is one byte.";
const TTL_EXAMPLES = "never, or 30s, 5m, 12h, 7d";
const PLAIN_INPUT = {autocomplete: "off", autocapitalize: "off", spellcheck: false};

const itemPart = new Part([$("detail")]);

const where = ({kind, source}) => ({kind, source});
const readItem = (get, source, name, more) => get("console/item", {...where(source), name, ...more});
const write = (source, edit) => ask("console/item", where(source), edit);
const textOf = item => item.shell_value ?? item.value;
const isConflict = answer => answer.error === "ConditionFailed";

// Editors -------------------------------------------------------------------------------------------------------------

function field(label, name, properties) {
  const input = element("input", "", "stored", {name, ...PLAIN_INPUT, ...properties});
  return element("label", [element("span", label), input]);
}

/**
 * A form with a value. `item` has `value` and `seen`; without a `value`, the form has only `fields`.
 * `save` gets the value, `seen` and the form, and returns the gateway's answer. Without `save`, nothing can be changed.
 * A JSON value opens formatted, unless `isFormatted` says that the gateway has laid it out already.
 * After a conflict, the form shows what `reread` returns, and keeps the draft. The next `save` overwrites that.
 */
function editor({item, fields = [], hint, placeholder = "", save, reread, saved, cancel, isFormatted}) {
  let seen = item.seen;
  const area = element("textarea", "", "", {...PLAIN_INPUT, placeholder, defaultValue: textOf(item) ?? "", readOnly: !save, hidden: item.value == null, ariaLabel: "Value"});
  const problem = element("div", "", "problem", {role: "alert"}), submit = element("button", "Save", "primary", {title: "Ctrl+Enter"});
  area.dataset.focus = submit.dataset.focus = "value";
  const foot = element("div", [element("span", item.fixed ?? (save && hint), "quiet"), cancel && button(save ? "Cancel" : "Close", cancel), save && submit], "bar foot");
  const form = element("form", [...fields, ...isFormatted ? [area] : withJsonView(area), problem, foot], "editor");
  const review = () => { submit.disabled = !fields.length && seen === item.seen && Boolean(seen) && area.value === area.defaultValue; };
  const showConflict = ({item: now}) => {
    const text = now ? "Another client has changed this since you opened it. Nothing was saved. Now it is:" : "Another client has deleted this since you opened it. Nothing was saved.";
    problem.replaceChildren(element("div", [text, now && element("pre", textOf(now) ?? `a ${now.type}`)]));
    if (now?.value == null || now.fixed) return;
    seen = now.seen;
    submit.textContent = "Overwrite";
  };
  form.onsubmit = async event => {
    event.preventDefault();
    if (!save || submit.disabled) return;
    submit.disabled = area.readOnly = true;
    const answer = await save(area.value, seen, form.elements);
    if (answer.detail && !form.isConnected) return showFailure("The change has failed", answer);
    problem.replaceChildren(answer.detail ? problemText(answer) : "");
    if (isConflict(answer) && reread) await reread().then(now => now.detail || showConflict(now));
    area.readOnly = false;
    if (answer.detail) return review();
    area.defaultValue = area.value;
    notify("Saved.");
    if (form.isConnected) saved(answer);
  };
  area.oninput = () => area.readOnly || review();
  form.onkeydown = event => { if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit(); };
  review();
  return form;
}

function editorIn(dialog, options) {
  const saved = answer => { closeDialog(dialog); options.saved(answer); };
  return editor({...options, saved, cancel: () => dismiss(dialog)});
}

function editInDialog(title, options) {
  const dialog = openDialog(title, []);
  dialog.append(editorIn(dialog, options));
  focusEditor(dialog);
  return dialog;
}

/** The dialog opens at once with the `known` elements. `optionsOf` gets the item that `read` finds, and returns those of its editor. */
function readInDialog(title, known, read, missing, optionsOf) {
  const box = element("div"), foot = element("div", [element("span"), button("Close", () => closeDialog(dialog))], "bar foot");
  const dialog = openDialog(title, [...known, box, foot]);
  new Part([box]).load(read, ({item}) => {
    box.replaceChildren(item ? editorIn(dialog, {item, ...optionsOf(item)}) : element("p", missing));
    if (item) foot.remove();
    focusEditor(dialog);
  });
  return dialog;
}

/** Ask, and delete what the user has seen. If that has changed, ask again. `isStable` false: its name can mean another by then. */
async function remove(source, title, label, edit, isStable = true) {
  if (!await confirmed(title, stored("p", label), "Delete")) return false;
  let answer = await write(source, {action: "delete", ...edit});
  if (isConflict(answer) && isStable) {
    if (!await confirmed("Delete it anyway?", problemText(answer), "Delete")) return false;
    answer = await write(source, {action: "delete", ...edit, seen: "any"});
  }
  if (answer.detail) showFailure("The deletion has failed", answer); else notify("Deleted.");
  return !answer.detail;
}

// The selected item ---------------------------------------------------------------------------------------------------

/** Call `act` at once, or when the user has agreed to lose the draft. */
const afterDraft = act => hasDraft($("detail")) ? mayLeave($("detail")).then(isAllowed => isAllowed && act()) : act();

function showItem(source, name) {
  $("data").classList.toggle("has-item", name != null);
  $("detail").replaceChildren();
  Object.assign($("no-item"), {textContent: `Select a ${KINDS[source.kind].one}.`, hidden: name != null});
  if (name == null) return itemPart.end();
  itemPart.load(get => readItem(get, source, name), ({item}) => showEditor(source, name, item));
}

function showEditor(source, name, item) {
  updateListed(name, item);
  if (!item) return $("detail").replaceChildren(element("p", `This ${KINDS[source.kind].one} does not exist.`, "empty"));
  const isShown = () => namesShownItem(queryOf({...where(source), name}));
  const reload = () => isShown() && showItem(source, name), type = TYPES[item.type], label = item.shell_label ?? item.label ?? item.name;
  const erase = async () => {
    if (!await remove(source, `Delete this ${KINDS[source.kind].one}?`, label, {name, seen: item.seen}) || !isShown() || $("data").hidden) return;
    $("detail").replaceChildren();
    updateListed(name, null);
    showCollection();
    go({name: null});
  };
  const hasTtl = source.kind !== "documents";
  const facts = [
    item.type && badge(item.type), type ? counted(item.length, type.one, type.many) : bytes(item.bytes),
    source.kind === "rows" && `version ${item.seen}`, hasTtl && (item.ttl_s == null ? "no TTL" : `expires in ${duration(item.ttl_s)}`),
  ];
  $("detail").replaceChildren(
    element("div", [
      stored("h2", label), button("Reload", () => afterDraft(reload)),
      source.may_write && hasTtl && opening(button("TTL"), "ttl", () => afterDraft(() => editTtl(source, item, reload))),
      source.may_write && button("Delete", erase, "danger"),
    ], "bar"),
    element("div", facts.filter(Boolean).map(fact => element("span", fact)), "facts"),
    ...type ? elementList(source, item, reload) : [editor({
      item, hint: KINDS[source.kind].hint, isFormatted: source.kind === "documents", saved: reload, reread: () => readItem(ask, source, name),
      save: source.may_write && !item.fixed && ((value, seen) => write(source, {action: "set", name, seen, value, type: item.type})),
    })],
  );
}

/** It changes no content, so a Redis key that others keep writing gets its TTL too. */
function editTtl(source, item, saved) {
  return editInDialog("Set the TTL", {
    item: {}, fields: [field("TTL", "ttl", {placeholder: TTL_EXAMPLES, required: true})], saved,
    save: (_, __, {ttl}) => write(source, {action: "expire", name: item.name, seen: source.kind === "redis" ? "any" : item.seen, ttl: ttl.value.trim()}),
  });
}

function createItem(source) {
  const saved = ({name}) => { go({name}); search(); };
  if (source.kind === "documents") {
    return editInDialog("New document", {item: {value: "{\n  \n}", seen: ""}, hint: KINDS.documents.hint, isFormatted: true, saved, save: value => write(source, {action: "set", name: "", seen: "", value})});
  }
  const choice = element("select", ["string", ...Object.keys(TYPES)].map(name => element("option", name)), "", {name: "type"});
  const part = field("", "element", {}), isRedis = source.kind === "redis";
  const fields = [field("key", "key", {required: true}), isRedis && element("label", [element("span", "type"), choice]), field("TTL", "ttl", {placeholder: TTL_EXAMPLES}), part];
  const dialog = editInDialog(`New ${KINDS[source.kind].one}`, {
    item: {value: "", seen: ""}, fields, hint: ESCAPES_HINT, saved,
    save: (value, seen, form) => write(source, {
      action: "set", name: form.key.value, seen, value, ttl: form.ttl.value.trim() || null,
      type: isRedis ? choice.value : null, element: !TYPES[choice.value] ? null : part.hidden ? "" : form.element.value,
    }),
  });
  choice.onchange = () => {
    const type = TYPES[choice.value];
    part.hidden = !type?.isNamed;
    part.firstChild.textContent = type?.name;
    dialog.querySelector("textarea").placeholder = type?.hint ?? type?.value ?? type?.name ?? "value";
  };
  choice.onchange();
  return dialog;
}

// The elements of a Redis key -----------------------------------------------------------------------------------------

function elementList(source, item, reload) {
  const type = TYPES[item.type], search = place.within;
  const input = element("input", "", "stored", {...PLAIN_INPUT, placeholder: type.search, ariaLabel: type.search, value: search});
  const add = () => editInDialog(`Add ${type.one === "entry" || type.one === "element" ? "an" : "a"} ${type.one}`, {
    item: {value: "", seen: ""}, fields: type.isNamed ? [field(type.name, "element", {})] : [], hint: type.hint ?? ESCAPES_HINT, saved: reload, placeholder: type.value ?? type.name,
    save: (value, seen, form) => write(source, {action: "set", name: item.name, seen, value, element: form.element?.value ?? ""}),
  });
  const form = element("form", [input, element("button", "Search"), source.may_write && opening(button("Add"), "add", add)]);
  const body = element("tbody"), status = element("span", "", "quiet"), more = button("");
  const head = element("thead", element("tr", [element("th", type.name, "", {colSpan: type.value ? 1 : 2}), type.value && element("th", type.value), element("th")]));
  const list = element("div", [element("div", element("table", [head, body]), "scroll"), element("div", [status, more], "bar foot")], "content");
  body.dataset.name = "elements";
  const pages = new Pager(body, status, more, type.one, type.many, one => elementRow(source, item, one, reload));
  let first = search ? null : item; // it has the first page
  pages.begin(dataLink({...source, name: item.name, within: search}), async (get, cursor) => {
    const answer = first ? {item: first} : await readItem(get, source, item.name, {search, cursor});
    first = null;
    if (answer.item?.problem) return {detail: answer.item.problem, status: 400};
    return answer.detail ? answer : {items: answer.item?.elements ?? [], cursor: answer.item?.cursor};
  });
  form.onsubmit = event => { event.preventDefault(); go({within: input.value}) || reload(); };
  return [form, list];
}

function elementRow(source, item, one, reload) {
  const type = TYPES[item.type], part = {name: item.name, element: one.name}, label = one.label ?? one.name;
  const read = get => readItem(get, source, item.name, {element: one.name});
  const open = () => readInDialog([`${type.name} `, stored("span", label)], [], read, `This ${type.one} does not exist any more.`, found => ({
    hint: item.type === "zset" ? "The score." : ESCAPES_HINT, saved: reload, reread: () => read(ask),
    save: source.may_write && !found.fixed && item.type !== "stream" && ((value, seen) => write(source, {action: "set", ...part, seen, value})),
  }));
  const erase = async () => {
    const text = item.type === "list" ? `${label}: ${one.preview}` : label;
    if (await remove(source, `Delete this ${type.one}?`, text, {...part, seen: one.seen}, item.type !== "list")) reload();
  };
  const hasName = one.name != null, cross = Object.assign(button("✕", erase), {ariaLabel: `Delete this ${type.one}`});
  return element("tr", [
    element("td", hasName ? opening(stored("button", label), `element:${one.name}`, open) : stored("span", label), "", {colSpan: type.value ? 1 : 2}), type.value && stored("td", one.preview),
    element("td", hasName && source.may_write && cross),
  ], hasName && "opens");
}
