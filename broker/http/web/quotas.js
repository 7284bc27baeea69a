// How much users, client ids and addresses may have of each broker.

import * as api from "./api.js";
import { ask, field, h, name } from "./dom.js";
import { bytes, number } from "./format.js";

const USER = "user";
const CLIENT = "client-id";
const ADDRESS = "ip";

/** What can be limited; of addresses only the last. */
const LIMITS = {
  producer_byte_rate: { title: "Produce rate (bytes/s)", shown: (value) => `produce rate: ${bytes(value)}/s` },
  consumer_byte_rate: { title: "Fetch rate (bytes/s)", shown: (value) => `fetch rate: ${bytes(value)}/s` },
  request_percentage: { title: "Request time (% of one core)", shown: (value) => `request time: ${number(value)}% of one core` },
  controller_mutation_rate: { title: "Controller mutation rate (partitions created or deleted per second)", shown: (value) => `controller mutation rate: ${number(value)}/s` },
  connection_creation_rate: { title: "Connection creation rate (connections/s)", shown: (value) => `connection creation rate: ${number(value)}/s` },
};
const limitsOf = (kinds) => Object.keys(LIMITS).filter((key) => (key === "connection_creation_rate") === kinds.includes(ADDRESS));

/** Whom a quota can be for: kinds with a name, and kinds for all who have no quota of their own. */
const WHOM = [
  ["User", [USER], []],
  ["Default user", [], [USER]],
  ["Client ID", [CLIENT], []],
  ["Default client ID", [], [CLIENT]],
  ["User and client ID", [USER, CLIENT], []],
  ["User and default client ID", [USER], [CLIENT]],
  ["Default user and client ID", [CLIENT], [USER]],
  ["Default user and default client ID", [], [USER, CLIENT]],
  ["IP address", [ADDRESS], []],
  ["Default IP address", [], [ADDRESS]],
];
const TITLES = { [USER]: "User", [CLIENT]: "Client ID", [ADDRESS]: "IP address" };
const WORDS = { [USER]: "user", [CLIENT]: "client ID", [ADDRESS]: "IP address" };

const whom = (entity) => Object.entries(entity).map(([kind, own], at) =>
  [at ? ", " : null, own === null ? `default ${WORDS[kind] ?? kind}` : [`${WORDS[kind] ?? kind} `, name(own)]]);

/** The columns of the table of quotas. */
export function columns(isReadOnly, then) {
  const plain = (entity) => Object.entries(entity).map(([kind, own]) => `${WORDS[kind] ?? kind} ${own ?? "default"}`).join(", ");
  const link = (title, entry, act) => h("button", { class: title === "Delete" ? "link danger" : "link", type: "button", "aria-label": `${title} quotas of ${plain(entry.entity)}`, onclick: act }, title);
  return [
    { title: "Entity", cell: (entry) => whom(entry.entity) },
    { title: "Quotas", cell: (entry) => Object.entries(entry.quotas).map(([key, value]) => h("div", null, LIMITS[key]?.shown(value) ?? `${key} ${number(value)}`)) },
    { title: "", cell: (entry) => (isReadOnly ? null : [link("Edit", entry, () => change(entry, then)), " ", link("Delete", entry, () => remove(entry, then))]) },
  ];
}

/** Asks for quotas of an entry, or also for whom they are if there is none yet. */
export function change(entry, then) {
  const chosen = h("select", { name: "whom" }, WHOM.map(([title], at) => h("option", { value: at }, title)));
  const names = Object.entries(TITLES).map(([kind, title]) => [kind, h("input", { name: kind, autocomplete: "off" }), title]);
  const fields = names.map(([kind, input, title]) => [kind, field(title, input), input]);
  const limits = Object.entries(LIMITS).map(([key, { title }]) =>
    [key, field(title, h("input", { name: key, type: "number", min: "0", step: "any", value: entry?.quotas[key] ?? "", placeholder: "no limit" }))]);
  const kinds = () => (entry ? Object.keys(entry.entity) : WHOM[chosen.value].slice(1).flat());
  const show = () => {
    const own = entry ? [] : WHOM[chosen.value][1];
    for (const [kind, label, input] of fields) {
      label.classList.toggle("hidden", !own.includes(kind));
      input.required = own.includes(kind);
    }
    for (const [key, label] of limits) label.classList.toggle("hidden", !limitsOf(kinds()).includes(key));
  };
  chosen.addEventListener("change", show);
  show();
  ask({
    title: entry ? "Edit quotas" : "Add quota",
    action: "Save",
    fields: [entry ? h("p", null, whom(entry.entity)) : field("Entity type", chosen), fields.map(([, label]) => label), limits.map(([, label]) => label)],
    act: async (form) => {
      const entity = entry?.entity ?? Object.fromEntries([
        ...WHOM[chosen.value][1].map((kind) => [kind, form.get(kind)]), ...WHOM[chosen.value][2].map((kind) => [kind, null])]);
      const values = limitsOf(kinds()).map((key) => [key, form.get(key) === "" ? null : Number(form.get(key))]);
      // Without a limit nothing is to be taken from somebody new.
      const quotas = Object.fromEntries(values.filter(([key, value]) => value !== null || key in (entry?.quotas ?? {})));
      await api.post(["quotas"], { entity, quotas });
      await then();
    },
  });
}

function remove(entry, then) {
  ask({
    title: "Delete quotas",
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, whom(entry.entity))],
    act: async () => {
      await api.post(["quotas"], { entity: entry.entity, quotas: Object.fromEntries(Object.keys(entry.quotas).map((key) => [key, null])) });
      await then();
    },
  });
}
