// Makes elements. What users have written gets into the page as text here, and nowhere as markup.

const SVG = "http://www.w3.org/2000/svg";
const SVG_TAGS = new Set(["svg", "path", "line"]);

/** An element. Properties that begin with "on" are listeners, null and false are left out; children are elements, text, or lists of them. */
export function h(tag, properties, ...children) {
  const element = SVG_TAGS.has(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(properties ?? {})) {
    if (value === null || value === undefined || value === false) continue;
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (name === "value") element.value = value;
    else element.setAttribute(name, value === true ? "" : value);
  }
  element.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false));
  return element;
}

// Control characters, and those that change the direction of text or are not seen.
const HIDDEN = /[\u0000-\u0008\u000b-\u001f\u007f-\u009f\u00ad\u061c\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb]/u;
const LINES = /[\t\n]/;

/** A name as users have written it, with whatever cannot be seen made visible. It never changes the direction of what is around it. */
export function name(text) {
  return h("bdi", null, seen(text, true));
}

/** Text of a record: line ends and tabs do what they do. */
export function seen(text, isName = false) {
  const parts = [];
  let plain = "";
  for (const character of text) {
    if (!HIDDEN.test(character) && !(isName && LINES.test(character))) {
      plain += character;
      continue;
    }
    if (plain) parts.push(plain);
    plain = "";
    parts.push(h("span", { class: "control" }, "\\u" + character.codePointAt(0).toString(16).padStart(4, "0")));
  }
  if (plain || !parts.length) parts.push(plain);
  return parts;
}

/** A table; `columns` are `{ title, cell, number }`. On a phone each row becomes a card. */
export function table(columns, rows, empty) {
  if (!rows.length) return h("p", { class: "empty" }, empty);
  const kind = (column) => (column.number ? "number" : null);
  return h("table", { class: "wide" },
    h("thead", null, h("tr", null, columns.map((column) => h("th", { scope: "col", class: kind(column) }, column.title)))),
    h("tbody", null, rows.map((row) => h("tr", null,
      columns.map((column) => h("td", { class: kind(column), "data-name": column.title }, column.cell(row)))))));
}

/** Figures with their names. */
export function facts(entries) {
  return h("dl", { class: "facts" }, entries.filter(Boolean).map(([title, value, kind]) =>
    h("div", null, h("dt", null, title), h("dd", { class: kind }, value))));
}

/** Says something for a while at the edge of the page. */
export function note(text, isBad = false) {
  const box = h("div", { class: isBad ? "bad" : null }, text);
  document.getElementById("notes").append(box);
  setTimeout(() => box.remove(), isBad ? 12000 : 5000);
}

/** What `act` answers if there is another question. */
export const STAY = Symbol("stay");

/**
 * A question in front of the page. `fields` are elements of a form; `act` does it, and may fail.
 * @param {{ title: string, fields?: unknown[], action: string, isDangerous?: boolean, act: (form: FormData) => unknown }} question
 */
export function ask({ title, fields = [], action, isDangerous = false, act }) {
  const problem = h("p", { class: "note bad hidden", role: "alert" });
  const submit = h("button", { class: isDangerous ? "main danger" : "main", type: "submit" }, action);
  const form = h("form", { method: "dialog" },
    h("h2", null, title), fields, problem,
    h("div", { class: "row end" }, h("button", { type: "button", onclick: () => dialog.close() }, "Cancel"), submit));
  const dialog = h("dialog", { onclose: () => dialog.remove() }, form);
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    submit.disabled = true;
    problem.classList.add("hidden");
    try {
      if ((await act(new FormData(form))) !== STAY) dialog.close();
    } catch (error) {
      problem.textContent = error.message;
      problem.classList.remove("hidden");
    }
    submit.disabled = false;
  });
  document.body.append(dialog);
  dialog.showModal();
  return dialog;
}

/** A field with its name. */
export function field(title, control, kind) {
  return h("label", { class: kind }, title, control);
}

/**
 * Fields that a phone shows only on request. Their button counts the active ones, because they still apply while they are hidden.
 * @param {() => unknown[]} values returns one value per filter, which is truthy if the filter is active
 * @param {...Element} fields
 */
export function filters(values, ...fields) {
  const toggle = h("button", { class: "toggle", type: "button", "aria-expanded": "false", onclick: () => {
    toggle.setAttribute("aria-expanded", String(toggle.getAttribute("aria-expanded") === "false"));
    label();
  } });
  const label = () => {
    const active = toggle.getAttribute("aria-expanded") === "false" && values().filter(Boolean).length;
    toggle.textContent = active ? `Filters (${active})` : "Filters";
  };
  label();
  return [toggle, h("div", { class: "filters" }, fields)];
}
