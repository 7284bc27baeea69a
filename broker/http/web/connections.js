// The client connections of all brokers.

import * as api from "./api.js";
import { field, filters, h, name, table } from "./dom.js";
import { bytes, count, duration, number } from "./format.js";
import { calmly, link, replace } from "./page.js";

/**
 * @typedef {{ broker: number, address: string, listener: string, principal: string | null, sasl_mechanism: string | null, client_id: string,
 *   software_name: string | null, software_version: string | null, tls_version: string | null, tls_cipher: string | null, age_ms: number,
 *   idle_ms: number, received_bytes: number, sent_bytes: number, throttled_ms: number, is_throttled: boolean, produced_topics: string[],
 *   consumed_topics: string[], has_more_topics: boolean }} Connection
 */
/** @typedef {{ items: Connection[], total: number, omitted: number, missing_brokers: { broker: number, reason: string }[] }} Listing */

const LIMIT_MAX = 1000;
const PARAMETERS = ["search", "user", "client_id", "topic", "broker", "sort", "limit"];
const ORDERS = [["", "Bytes"], ["received", "Received"], ["sent", "Sent"], ["throttled", "Throttle time"], ["age", "Age"]];

/** @param {unknown} content */
const detail = (content) => (content ? h("div", { class: "quiet" }, content) : null);

/** @type {{ title: string, number?: boolean, cell: (row: Connection) => unknown }[]} */
const COLUMNS = [
  { title: "Client", cell: (row) => [row.client_id ? name(row.client_id) : "–", detail(row.software_name && name(`${row.software_name} ${row.software_version}`))] },
  { title: "Principal", cell: (row) => [row.principal === null ? h("span", { class: "badge warn" }, "unauthenticated") : name(row.principal), detail(row.sasl_mechanism)] },
  { title: "Address", cell: (row) => row.address },
  { title: "Broker", number: true, cell: (row) => h("span", { title: `Listener ${row.listener}` }, String(row.broker)) },
  { title: "TLS", cell: (row) => h("span", { title: row.tls_cipher }, row.tls_version ?? "no") },
  { title: "Age", number: true, cell: (row) => duration(row.age_ms) },
  { title: "Idle", number: true, cell: (row) => duration(row.idle_ms) },
  { title: "Received", number: true, cell: (row) => bytes(row.received_bytes) },
  { title: "Sent", number: true, cell: (row) => bytes(row.sent_bytes) },
  { title: "Throttled", number: true, cell: (row) => [row.is_throttled ? [h("span", { class: "badge warn" }, "now"), " "] : null, row.throttled_ms ? duration(row.throttled_ms) : null] },
  { title: "Topics", cell: (row) => [
    topics("produces", row.produced_topics),
    row.produced_topics.length && row.consumed_topics.length ? h("br", null) : null,
    topics("consumes", row.consumed_topics),
    detail(row.has_more_topics && "and more"),
  ] },
];

/**
 * @param {string} verb
 * @param {string[]} names
 */
function topics(verb, names) {
  const links = names.map((topic, index) => [index ? ", " : " ", h("a", { href: link(["topics", topic], {}) }, name(topic))]);
  return names.length ? [h("span", { class: "quiet" }, verb), links] : null;
}

/** @param {{ main: HTMLElement, query: URLSearchParams, signal: AbortSignal }} page */
export async function show({ main, query, signal }) {
  const wanted = Object.fromEntries(PARAMETERS.map((key) => [key, query.get(key) ?? ""]));
  const list = h("div", { class: "card scroll" });
  let latest = 0;
  const load = async (change = {}) => {
    if (signal.aborted) return;
    Object.assign(wanted, change);
    replace(["connections"], wanted);
    const request = ++latest;
    const content = await api.get(["connections"], wanted, signal).then(
      (found) => listing(found, () => load({ limit: LIMIT_MAX })),
      (error) => h("p", { class: "note bad", role: "alert" }, error.message));
    if (request === latest) list.replaceChildren(content);
  };
  /**
   * @param {string} key
   * @param {object} properties
   */
  const input = (key, properties) => {
    const element = h("input", { value: wanted[key], autocomplete: "off", autocapitalize: "none", ...properties });
    element.addEventListener("input", calmly(() => load({ [key]: element.value })));
    return element;
  };
  const sort = h("select", { onchange: () => load({ sort: sort.value }) },
    ORDERS.map(([value, title]) => h("option", { value, selected: value === wanted.sort }, title)));
  main.replaceChildren(
    h("div", { class: "head" }, h("h1", null, "Connections"), h("button", { type: "button", onclick: () => load() }, "Refresh")),
    h("div", { class: "row" },
      field("Search", input("search", { type: "search", placeholder: "Address, principal, client ID or software" }), "grow"),
      filters(() => [wanted.user, wanted.client_id, wanted.topic, wanted.broker],
        field("User", input("user", { size: 12 })),
        field("Client ID", input("client_id", { size: 12 })),
        field("Topic", input("topic", { size: 12 })),
        field("Broker", input("broker", { size: 4, inputmode: "numeric" })),
        field("Sort by", sort))),
    list);
  await load();
}

/**
 * @param {Listing} found
 * @param {() => unknown} showMore
 */
function listing({ items, total, omitted, missing_brokers }, showMore) {
  return h("div", null,
    missing_brokers.map(({ broker, reason }) => h("p", { class: "note" }, `The connections of broker ${broker} are missing: ${reason}.`)),
    table(COLUMNS, items, "No connections found."),
    total ? h("div", { class: "pager" },
      h("span", { class: "quiet" }, `${omitted ? `${number(items.length)} of ` : ""}${count(total, "connection")}`),
      omitted && items.length < LIMIT_MAX ? h("button", { type: "button", onclick: showMore }, "Show more") : null) : null);
}
