// Client metrics: the subscriptions, the client instances, and the last values of one instance.

import * as api from "./api.js";
import { ask, facts, field, h, name, table } from "./dom.js";
import { duration, number } from "./format.js";
import { calmly, link, pager, replace, silent } from "./page.js";

/** @typedef {{ main: HTMLElement, path: string[], query: URLSearchParams, signal: AbortSignal, isReadOnly: boolean }} Page */
/** @typedef {{ name: string, configs: Record<string, string | undefined> }} Subscription */
/** @typedef {{ name: string, labels: string, value: number | null }} Series */
/**
 * @typedef {{ id: string, client_id: string, software: string, address: string, principal: string, broker: number, age_ms: number,
 *   series_count: number }} Instance
 */
/**
 * @template Row
 * @typedef {{ title: string, number?: boolean, cell: (row: Row) => unknown }} Column
 */

const ROOT = "client-metrics";
const LIMIT = 50;
const DEFAULT_INTERVAL_MS = 300000;

/** @type {Column<Instance>[]} */
const DETAILS = [
  { title: "Software", cell: (row) => row.software },
  { title: "Principal", cell: (row) => name(row.principal) },
  { title: "Address", cell: (row) => row.address },
  { title: "Broker", number: true, cell: (row) => String(row.broker) },
  { title: "Series", number: true, cell: (row) => number(row.series_count) },
  { title: "Last push", cell: (row) => `${duration(row.age_ms)} ago` },
];

/** @param {Page} page */
export async function show(page) {
  const content = page.path[1] ? await instance(page) : [h("h1", null, "Clients"), await subscriptions(page), await instances(page)];
  page.main.replaceChildren(...content);
}

/**
 * @param {string} value
 * @param {string} placeholder
 * @param {(search: string) => unknown} onSearch
 */
function searchField(value, placeholder, onSearch) {
  const input = h("input", { type: "search", value, placeholder });
  input.addEventListener("input", calmly(() => onSearch(input.value)));
  return h("div", { class: "row" }, field("Search", input, "grow"));
}

/** @param {Page} page */
async function instances({ query, signal }) {
  /** @type {Column<Instance>[]} */
  const columns = [
    { title: "Client ID", cell: (row) => name(row.client_id) },
    { title: "Instance ID", cell: (row) => h("a", { href: link(["clients", row.id], {}) }, row.id) },
    ...DETAILS,
  ];
  const rows = h("div", null);
  const load = async (search = "", from = 0) => {
    const found = await api.get([ROOT, "instances"], { search, from, limit: LIMIT }, signal);
    replace(["clients"], { search });
    rows.replaceChildren(h("div", null, silent(found.silent_brokers),
      table(columns, found.items, "No clients found. A running client can take five minutes to notice a new subscription."),
      pager(found, LIMIT, (/** @type {number} */ next) => load(search, next))));
  };
  const search = query.get("search") ?? "";
  await load(search);
  return h("section", { class: "card" }, h("h2", null, "Instances"), searchField(search, "Client ID, instance ID or principal", load), rows);
}

/** @param {Page} page */
async function instance({ path, signal }) {
  /** @type {Instance & { series: Series[] }} */
  const found = await api.get([ROOT, "instances", path[1]], {}, signal);
  /** @type {Column<Series>[]} */
  const columns = [
    { title: "Metric", cell: (row) => name(row.name) },
    { title: "Labels", cell: (row) => name(row.labels) },
    { title: "Value", number: true, cell: (row) => number(row.value) },
  ];
  const rows = h("div", { class: "card" });
  const filter = (search = "", from = 0) => {
    const matching = found.series.filter((row) => `${row.name} ${row.labels}`.toLowerCase().includes(search.toLowerCase()));
    const items = matching.slice(from, from + LIMIT);
    rows.replaceChildren(h("div", null, table(columns, items, "No metrics found."),
      pager({ total: matching.length, from, items }, LIMIT, (/** @type {number} */ next) => filter(search, next))));
  };
  filter();
  const details = facts(DETAILS.map(({ title, cell }) => [title, cell(found)]));
  return [h("h1", null, name(found.client_id || found.id)), details, searchField("", "Metric or label", filter), rows];
}

/** @param {Page} page */
async function subscriptions({ signal, isReadOnly }) {
  const rows = h("div", null);
  const load = async () => {
    rows.replaceChildren(table(columns, await api.get([ROOT, "subscriptions"], {}, signal), "No subscriptions, so clients push no metrics."));
  };
  /** @param {Subscription} row */
  const actions = (row) => [
    h("button", { class: "link", type: "button", "aria-label": `Edit subscription ${row.name}`, onclick: () => edit(row, load) }, "Edit"), " ",
    h("button", { class: "link danger", type: "button", "aria-label": `Delete subscription ${row.name}`, onclick: () => remove(row, load) }, "Delete"),
  ];
  /** @type {Column<Subscription>[]} */
  const columns = [
    { title: "Name", cell: (row) => name(row.name) },
    { title: "Metrics", cell: (row) => name(row.configs.metrics || "none") },
    { title: "Clients", cell: (row) => name(row.configs.match || "all") },
    { title: "Interval", cell: (row) => duration(Number(row.configs["interval.ms"] ?? DEFAULT_INTERVAL_MS)) },
    { title: "", cell: (row) => (isReadOnly ? null : actions(row)) },
  ];
  await load();
  const add = isReadOnly ? null : h("button", { type: "button", onclick: () => edit(null, load) }, "Add subscription");
  return h("section", { class: "card" }, h("div", { class: "head" }, h("h2", null, "Subscriptions"), add), rows);
}

/**
 * @param {Subscription | null} subscription
 * @param {() => Promise<void>} reload
 */
function edit(subscription, reload) {
  /** @type {Subscription["configs"]} */
  const current = subscription?.configs ?? { metrics: "*" };
  ask({
    title: subscription ? "Edit subscription" : "Add subscription",
    action: "Save",
    fields: [
      field("Name", h("input", { name: "name", required: true, value: subscription?.name, readonly: Boolean(subscription), autocomplete: "off" })),
      field("Metrics (comma-separated prefixes, or * for all)", h("input", { name: "metrics", required: true, value: current.metrics })),
      field("Clients (such as client_id=billing-.*)", h("input", { name: "match", value: current.match, placeholder: "all" })),
      field("Push interval (ms)", h("input", { name: "interval.ms", type: "number", value: current["interval.ms"], placeholder: DEFAULT_INTERVAL_MS })),
    ],
    act: async (/** @type {FormData} */ form) => {
      const configs = Object.fromEntries([...form].filter(([key, value]) => key !== "name" && value !== ""));
      await api.post([ROOT, "subscriptions"], { name: subscription?.name ?? form.get("name"), configs });
      await reload();
    },
  });
}

/**
 * @param {Subscription} subscription
 * @param {() => Promise<void>} reload
 */
function remove(subscription, reload) {
  ask({
    title: "Delete subscription",
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, name(subscription.name))],
    act: async () => {
      await api.remove([ROOT, "subscription"], { name: subscription.name });
      await reload();
    },
  });
}
