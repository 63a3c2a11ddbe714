// Shows a JSON value with a line for each member. Only the white space between its tokens changes: a parser would round
// large integers, reorder or drop members, and respell numbers.

const JSON_TOKEN = /"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\\x0d|[^\s"{}[\],:\\]+/g; // \x0d is a carriage return
const JSON_INDENTS_MAX = 40; // deeper levels are not indented further, so that the text stays small
const JSON_COLOURED_MAX = 20_000; // tokens; a longer value gets no colours, which would make the page slow

/** Whether a text of the gateway, with its escapes for bytes, is a JSON object or array. */
function isJson(text) {
  if (!/^(?:\s|\\x0d)*[{[]/.test(text)) return false;
  try {
    JSON.parse(text.replace(/\\x([0-9a-f]{2})/gi, (_, hex) => String.fromCharCode(parseInt(hex, 16))));
    return true;
  } catch {
    return false;
  }
}

/** The tokens of a text for which `isJson` holds, with new line breaks and indents. */
function formattedJson(text) {
  const tokens = text.match(JSON_TOKEN).filter(token => token !== "\\x0d"), shown = document.createDocumentFragment();
  let depth = 0, pending = "";
  const lineBreak = () => `\n${"  ".repeat(Math.min(depth, JSON_INDENTS_MAX))}`;
  tokens.forEach((token, at) => {
    if (token === "{" || token === "[") {
      depth++;
      pending += token + lineBreak();
    } else if (token === "}" || token === "]") {
      depth--;
      pending += lineBreak() + token;
    } else if (token === "," || token === ":") {
      pending += token + (token === "," ? lineBreak() : " ");
    } else if (/^[{[]/.test(token)) {
      pending += token[0] + token.at(-1); // an empty object or array
    } else if (tokens.length > JSON_COLOURED_MAX) {
      pending += token;
    } else {
      shown.append(pending, element("span", token, tokens[at + 1] === ":" ? "name" : token[0] === '"' ? "string" : "scalar"));
      pending = "";
    }
  });
  shown.append(pending);
  return shown;
}

/**
 * The elements that show a text area. If it has JSON, they include a formatted copy and buttons that switch to it.
 * The copy cannot be edited and is never saved, so the stored text changes only where the user has typed.
 */
function withJsonView(area) {
  if (!isJson(area.value)) return [area];
  const copy = element("pre", "", "json", {tabIndex: 0});
  copy.dataset.focus = area.dataset.focus;
  const show = isCopy => {
    if (isCopy) copy.replaceChildren(formattedJson(area.value));
    [copy.hidden, area.hidden] = [!isCopy, isCopy];
    [formatted.ariaPressed, raw.ariaPressed] = [String(isCopy), String(!isCopy)];
  };
  const formatted = button("Formatted", () => isJson(area.value) ? show(true) : notify("The text is not valid JSON."));
  const raw = button(area.readOnly ? "Raw text" : "Edit raw text", () => { show(false); area.focus(); });
  show(true);
  return [element("div", [formatted, raw], "bar views"), copy, area];
}
