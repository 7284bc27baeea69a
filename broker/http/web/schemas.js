// Subjects, their versions and the differences between them.

import * as api from "./api.js";
import { diff } from "./diff.js";
import { STAY, ask, facts, field, h, name, note, seen, table } from "./dom.js";
import { pretty } from "./format.js";
import { calmly, link, pager, permissions, replace } from "./page.js";

/** @typedef {import("./clients.js").Page} Page */
/** @typedef {{ name: string, subject: string, version: number }} Reference */
/** @typedef {{ subject: string, version: number, id: number, schemaType: string, schema: string, deleted: boolean, references?: Reference[] }} Version */
/** @typedef {{ target: HTMLInputElement }} Input */

const LIMIT = 50;
const TYPES = ["AVRO", "PROTOBUF", "JSON"];
const LEVELS = ["BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE", "NONE"];

/** @type {import("./clients.js").Column<{ subject: string, version: number, id: number, type: string, compatibility: string }>[]} */
const COLUMNS = [
  { title: "Subject", cell: (row) => h("a", { href: link(["schemas", row.subject]) }, name(row.subject)) },
  { title: "Type", cell: (row) => row.type },
  { title: "Compatibility", cell: (row) => row.compatibility },
  { title: "Latest version", number: true, cell: (row) => String(row.version) },
  { title: "Schema ID", number: true, cell: (row) => String(row.id) },
];

/** @type {(values: (string | number)[], chosen: unknown) => unknown[]} */
const options = (values, chosen) => values.map((value) => h("option", { selected: value === chosen }, String(value)));
/** @type {(title: string, onclick: () => void, kind?: string) => HTMLElement} */
const button = (title, onclick, kind) => h("button", { type: "button", class: kind, onclick }, title);
const reload = () => dispatchEvent(new HashChangeEvent("hashchange"));

/** @param {Page} page */
export async function show(page) {
  const id = page.query.get("id");
  if (!id) return page.path[1] ? subjectPage(page, page.path[1]) : list(page);
  /** @type {Version} */
  const found = await api.get(["registry", "schemas", /^\d+$/.test(id) ? "ids" : "guids", id], { subject: page.path[1] }, page.signal);
  return location.replace(link(["schemas", found.subject], { version: found.version }));
}

/** @param {Page} page */
async function list({ main, query, signal, isReadOnly }) {
  const rows = h("div", { class: "card" });
  const load = async (/** @type {string} */ search, from = 0) => {
    replace(["schemas"], { search });
    const found = await api.get(["subjects"], { search, from, limit: LIMIT }, signal);
    rows.replaceChildren(table(COLUMNS, found.items, "No subjects found."), pager(found, LIMIT, (/** @type {number} */ next) => load(search, next)) ?? "");
  };
  const value = query.get("search") ?? "";
  main.replaceChildren(
    h("div", { class: "head" }, h("h1", null, "Schemas"), !isReadOnly && button("Register schema", () => editor(null, true), "main")),
    field("Search", h("input", { type: "search", value, placeholder: "Subject", oninput: calmly((/** @type {Input} */ event) => load(event.target.value)) })),
    rows);
  await load(value);
}

/** @param {Version} version */
function textOf({ schema }) {
  try {
    return String(pretty(schema));
  } catch {
    return schema.trimEnd();
  }
}

/**
 * @param {Version} shown
 * @param {Version} base
 */
function listing(shown, base) {
  const lines = (/** @type {Version} */ version) => textOf(version).split("\n")
    .concat(shown === base ? [] : (version.references ?? []).map((it) => `reference ${it.name}: ${it.subject}, version ${it.version}`));
  const pre = h("pre", { class: "whole diff", tabindex: 0 });
  for (const [mark, line] of diff(lines(base), lines(shown))) {
    pre.append(h(mark === " " ? "span" : mark === "+" ? "ins" : "del", { "data-mark": mark }, seen(line)));
  }
  return pre;
}

/**
 * @param {Page} page
 * @param {string} subject
 */
async function subjectPage(page, subject) {
  const { main, query, signal } = page;
  const path = ["registry", "subjects", subject, "versions"];
  /** @type {(number: string | null) => Promise<Version>} */
  const load = (number) => api.get([...path, number ?? "latest"], { deleted: number !== null }, signal);
  const [may, shown] = await Promise.all([permissions(page, { subject }), load(query.get("version"))]);
  const base = query.has("compare") ? await load(query.get("compare")) : shown;
  // A referenced version can be read without any permission on its subject.
  /** @type {number[]} */
  const numbers = may("DESCRIBE") ? await api.get(path, { deleted: true }, signal) : [shown.version];
  const level = may("DESCRIBE") && (await api.get(["registry", "config", subject], { defaultToGlobal: true }, signal)).compatibilityLevel;
  const go = (/** @type {string} */ key) => (/** @type {Input} */ event) => {
    location.hash = link(["schemas", subject], { version: shown.version, [key]: event.target.value });
  };
  const context = subject.match(/^:\.[^:]*:/)?.[0] ?? "";
  const reference = (/** @type {Reference} */ it) => h("p", null, name(it.name), ": ",
    h("a", { href: link(["schemas", (it.subject.startsWith(":.") ? "" : context) + it.subject], { version: it.version }) }, name(it.subject), `, version ${it.version}`));
  main.replaceChildren(
    h("div", null, h("a", { class: "crumb", href: link(["schemas"]) }, "Schemas"),
      h("div", { class: "head" }, h("h1", null, name(subject)), h("div", { class: "row" },
        may("DESCRIBE") && button("Test compatibility", () => editor(shown, false)),
        may("WRITE") && button("New version", () => editor(shown, true)),
        may("ALTER_CONFIGS") && button("Set compatibility", () => setLevel(subject, level)),
        may("DELETE") && !shown.deleted && button("Delete version", () => drop(shown), "danger")))),
    h("div", { class: "card" }, facts([
      ["Version", `${shown.version}${shown.deleted ? " (deleted)" : ""}`], ["Schema ID", String(shown.id)],
      ["Type", shown.schemaType, "small"], level && ["Compatibility", level, "small"],
    ])),
    h("div", { class: "row" },
      field("Version", h("select", { onchange: go("version") }, options(numbers, shown.version))),
      field("Changes since version", h("select", { onchange: go("compare") }, h("option", { value: "" }, "None"),
        options(numbers.filter((number) => number !== shown.version), base.version)))),
    h("div", { class: "card" }, listing(shown, base)),
    shown.references ? h("section", { class: "card" }, h("h2", null, "References"), shown.references.map(reference)) : "");
}

/** @param {string} line */
function parseReference(line) {
  const parts = line.trim().match(/^(.+?)=(.+?)(?:@(\d+))?$/);
  if (!parts) throw new Error(`Invalid reference "${line}"; expected NAME=SUBJECT@VERSION.`);
  return { name: parts[1], subject: parts[2], version: Number(parts[3] ?? -1) };
}

/**
 * @param {Version | null} from
 * @param {boolean} registers Otherwise it only tests.
 */
function editor(from, registers) {
  const verdict = h("p", { class: "good", role: "status" });
  const references = (from?.references ?? []).map((it) => `${it.name}=${it.subject}@${it.version}`).join("\n");
  ask({
    title: registers ? "Register a schema" : "Test compatibility",
    action: registers ? "Register" : "Test",
    fields: [
      field("Subject", h("input", { name: "subject", value: from?.subject, readonly: Boolean(from), required: true, placeholder: "orders-value" })),
      field("Type", h("select", { name: "type" }, options(TYPES, from?.schemaType))),
      field("Schema", h("textarea", { name: "schema", rows: 14, spellcheck: "false", required: true, value: from && textOf(from) })),
      field("References (one NAME=SUBJECT@VERSION per line)", h("textarea", { name: "references", class: "low", spellcheck: "false", value: references })),
      verdict,
    ],
    act: async (form) => {
      verdict.replaceChildren();
      const path = ["subjects", String(form.get("subject")), "versions"];
      const lines = String(form.get("references")).split("\n").filter((line) => line.trim());
      const body = { schemaType: form.get("type"), schema: form.get("schema"), references: lines.map(parseReference) };
      if (registers) {
        const { subject, version, id } = await api.post(["registry", ...path], body);
        note(`Version ${version} has schema ID ${id}.`);
        location.hash = link(["schemas", subject], { version });
        return null;
      }
      const { messages } = await api.post(["registry", "compatibility", ...path], body, { verbose: true });
      if (messages.length) throw new Error(messages.join(". "));
      verdict.append("The schema is compatible.");
      return STAY;
    },
  });
}

/** @type {(subject: string, level: string) => void} */
const setLevel = (subject, level) => ask({
  title: `Compatibility of ${subject}`,
  action: "Save",
  fields: [field("Level", h("select", { name: "level" }, options(LEVELS, level)))],
  act: (form) => api.put(["registry", "config", subject], { compatibility: form.get("level") }).then(reload),
});

/** @param {Version} version */
const drop = ({ subject, version }) => ask({
  title: `Delete version ${version} of ${subject}`,
  action: "Delete",
  isDangerous: true,
  fields: [h("p", null, "This is a soft delete: consumers can still decode records that use this schema.")],
  act: async () => {
    await api.remove(["registry", "subjects", subject, "versions", version]);
    location.hash = link(["schemas"]);
  },
});
