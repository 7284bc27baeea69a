// A searchable table of a resource's configs, with an editor.

import { ask, field, h, name, note, table } from "./dom.js";
import { calmly } from "./page.js";

/**
 * @typedef {{ name: string, value: string | null, source: string, otherwise: string | null, is_read_only: boolean, is_secret: boolean,
 *   type: string, documentation: string | null }} Config
 */
/** @typedef {(changes: Record<string, unknown>) => Promise<Config[]>} Save */

/**
 * @param {Config[]} configs
 * @param {string} ownSource The source of values that are set on the resource itself. They are listed first.
 * @param {Save | null} save Applies changes and returns the new configs; null in a read-only console.
 */
export function configTable(configs, ownSource, save) {
  let search = "";
  const list = h("div", { class: "card" });
  const isOwn = (/** @type {Config} */ row) => row.source === ownSource;
  const value = (/** @type {Config} */ row) => (row.is_secret ? "(sensitive)" : row.value === "" ? "(empty)" : name(row.value ?? "null"));
  /** @type {import("./clients.js").Column<Config>[]} */
  const columns = [
    { title: "Config", cell: (row) => [row.name, row.documentation ? h("div", { class: "quiet", title: row.documentation }, row.documentation.split(". ")[0]) : null] },
    { title: "Value", cell: (row) => h("span", { class: isOwn(row) ? "mono" : "mono quiet" }, value(row)) },
    { title: "Source", cell: (row) => row.source },
    { title: "", cell: (row) => (!save || row.is_read_only ? null : h("button", { class: "link", type: "button", "aria-label": `Edit ${row.name}`, onclick: () => edit(row, save) }, "Edit")) },
  ];
  const draw = () => {
    const shown = configs.filter((row) => row.name.includes(search));
    shown.sort((a, b) => Number(isOwn(b)) - Number(isOwn(a)) || (a.name < b.name ? -1 : 1));
    list.replaceChildren(table(columns, shown, "No configs found."));
  };
  const edit = (/** @type {Config} */ row, /** @type {Save} */ apply) => ask({
    title: row.name,
    action: "Save",
    fields: [
      row.documentation ? h("p", { class: "quiet" }, row.documentation) : null,
      field(`Value (${row.type})`, h("input", { name: "value", value: row.value ?? "", autocomplete: "off", autofocus: true })),
      isOwn(row) ? h("label", { class: "check" }, h("input", { type: "checkbox", name: "back" }), `Reset to ${row.otherwise || "the default"}`) : null,
    ],
    act: async (form) => {
      configs = await apply({ [row.name]: form.get("back") ? null : form.get("value") });
      draw();
      note(`Updated ${row.name}.`);
    },
  });
  const oninput = calmly((/** @type {{ target: HTMLInputElement }} */ event) => {
    search = event.target.value.trim().toLowerCase();
    draw();
  }, 50);
  draw();
  return [field("Search", h("input", { type: "search", placeholder: "Config name", oninput })), list];
}
