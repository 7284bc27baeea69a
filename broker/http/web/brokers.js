// The disk use of all brokers, and the settings of one.

import * as api from "./api.js";
import { configTable } from "./configs.js";
import { h, name, table } from "./dom.js";
import { bytes, number } from "./format.js";
import { link, silent } from "./page.js";

/**
 * @typedef {{ broker: number, path: string, is_offline: boolean, is_cordoned: boolean, total_bytes: number | null,
 *   usable_bytes: number | null, replicas: number, log_bytes: number }} Disk
 */

/** @type {import("./clients.js").Column<Disk>[]} */
const COLUMNS = [
  { title: "Broker", cell: (row) => h("a", { href: link(["brokers", row.broker]) }, String(row.broker)) },
  { title: "Directory", cell: (row) => [
    name(row.path), " ",
    row.is_offline && h("span", { class: "badge bad" }, "offline"),
    row.is_cordoned && h("span", { class: "badge quiet" }, "cordoned"),
  ] },
  { title: "Replicas", number: true, cell: (row) => number(row.replicas) },
  { title: "Log size", number: true, cell: (row) => bytes(row.log_bytes) },
  { title: "Free", number: true, cell: (row) => bytes(row.usable_bytes) },
  { title: "Volume size", number: true, cell: (row) => bytes(row.total_bytes) },
  { title: "Volume used", number: true, cell: ({ total_bytes: total, usable_bytes: free }) => {
    if (!total || free === null) return "–";
    const used = Math.round(100 * (1 - free / total));
    return [h("meter", { max: 100, high: 85, value: used, "aria-hidden": "true" }), ` ${used} %`];
  } },
];

/**
 * @param {number[]} ids
 * @param {AbortSignal} signal
 */
async function disks(ids, signal) {
  /** @type {PromiseSettledResult<Disk[]>[]} */
  const results = await Promise.allSettled(ids.map((id) => api.get(["brokers", id, "disks"], {}, signal)));
  signal.throwIfAborted();
  const rows = results.flatMap((result, index) => (result.status === "fulfilled" ? result.value.map((disk) => ({ ...disk, broker: ids[index] })) : []));
  return h("section", { class: "card" }, h("h2", null, "Disk use"),
    silent(ids.filter((_, index) => results[index].status === "rejected")), table(COLUMNS, rows, "No directories."));
}

/** @param {import("./clients.js").Page & { session: { may_describe_configs: boolean } }} page */
export async function show({ main, path: [, id], signal, session }) {
  if (!id) {
    /** @type {{ brokers: { id: number }[] }} */
    const { brokers } = await api.get(["cluster"], {}, signal);
    main.replaceChildren(h("h1", null, "Brokers"), await disks(brokers.map((broker) => broker.id), signal));
    return;
  }
  const settings = session.may_describe_configs ? await api.get(["brokers", id, "configs"], {}, signal) : null;
  main.replaceChildren(
    h("div", null, h("a", { class: "crumb", href: link(["brokers"]) }, "Brokers"), h("h1", null, `Broker ${id}`)),
    await disks([Number(id)], signal),
    ...settings ? [h("h2", null, "Settings"), ...configTable(settings, "file", null)] : []);
}
