// Transactional ids, and what they have open.

import * as api from "./api.js";
import { ask, field, h, name, note, table } from "./dom.js";
import { duration, number, time } from "./format.js";
import { calmly, pager, replace, silent } from "./page.js";

const LIMIT = 50;
const STATES = ["", "Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Empty"];

export async function show({ main, query, signal, isReadOnly, session }) {
  const wanted = { search: query.get("search") ?? "", state: query.get("state") ?? "", from: Number(query.get("from") ?? 0) };
  const rows = h("div", { class: "card" });
  const load = async (change = {}) => {
    Object.assign(wanted, { from: 0 }, change);
    replace(["transactions"], { ...wanted, from: wanted.from || null });
    const found = await api.get(["transactions"], { ...wanted, limit: LIMIT }, signal);
    rows.replaceChildren(...[silent(found.silent_brokers), table([
      { title: "Transactional ID", cell: (row) => name(row.id) },
      { title: "State", cell: (row) => h("span", { class: row.state === "Ongoing" ? "warn" : null }, row.state) },
      { title: "Duration", cell: (row) => open(row) },
      { title: "Partitions", cell: (row) => Object.entries(row.transaction?.partitions ?? {}).map(([topic, numbers]) => h("div", null, name(topic), ": ", numbers.join(", "))) },
      { title: "Producer ID", number: true, cell: (row) => String(row.producer_id) },
      { title: "Coordinator", number: true, cell: (row) => String(row.coordinator) },
      { title: "", cell: (row) => (isReadOnly || row.state !== "Ongoing" ? null : h("button", { class: "link danger", type: "button", onclick: () => abort(row, load) }, "Abort")) },
    ], found.items, "No transactional IDs found."), pager(found, LIMIT, (from) => load({ from }))].filter(Boolean));
  };
  main.replaceChildren(
    h("h1", null, "Transactions"),
    h("div", { class: "row" },
      field("Search", h("input", { type: "search", value: wanted.search, placeholder: "Transactional ID", oninput: calmly((event) => load({ search: event.target.value })) }), "grow"),
      field("State", h("select", { onchange: (event) => load({ state: event.target.value }) },
        STATES.map((one) => h("option", { value: one, selected: one === wanted.state }, one || "All"))))),
    rows,
    session.is_super_user ? hanging(signal, isReadOnly) : "");
  await load({ from: wanted.from });
}

/** Whoever wants to know asks: all partitions are gone through for it. */
function hanging(signal, isReadOnly) {
  const found = h("div");
  const look = async (from = 0) => {
    const listed = await api.get(["transactions", "hanging"], { from, limit: LIMIT }, signal);
    found.replaceChildren(...[silent(listed.silent_brokers), table([
      { title: "Partition", cell: (row) => [name(row.topic), ` ${row.partition}`] },
      { title: "Start offset", number: true, cell: (row) => number(row.start_offset) },
      { title: "Blocked offsets", number: true, cell: (row) => number(row.held_back) },
      { title: "Producer ID", number: true, cell: (row) => String(row.producer_id) },
      { title: "Last timestamp", cell: (row) => time(row.last_timestamp) },
      { title: "", cell: (row) => (isReadOnly ? null : h("button", { class: "link danger", type: "button", onclick: () => abortIn(row, look) }, "Abort")) },
    ], listed.items, "No hanging transactions."), pager(listed, LIMIT, look)].filter(Boolean));
  };
  const start = async (event) => {
    const button = event.currentTarget;
    button.disabled = true;
    await look().catch((error) => note(error.message, true));
    button.disabled = false;
  };
  return h("section", { class: "card" },
    h("div", { class: "head" }, h("h2", null, "Hanging transactions"), h("button", { type: "button", onclick: start }, "Find hanging transactions")),
    h("p", { class: "quiet" }, "A hanging transaction is open in a partition but unknown to its coordinator. It never completes, and it blocks read_committed consumers."),
    found);
}

function abortIn(row, then) {
  ask({
    title: "Abort hanging transaction",
    action: "Abort",
    isDangerous: true,
    fields: [h("p", null, "The records that this producer wrote to ", name(row.topic), ` partition ${row.partition} from offset ${number(row.start_offset)} on will not be delivered to read_committed consumers.`)],
    act: async () => {
      await api.post(["transactions", "hanging", "abort"], { topic: row.topic, partition: row.partition, start_offset: row.start_offset });
      note("Aborted the transaction.");
      await then();
    },
  });
}

function open({ state, transaction }) {
  if (state !== "Ongoing" || !transaction || transaction.open_ms === null) return "";
  return `${duration(transaction.open_ms)} (timeout ${duration(transaction.timeout_ms)})`;
}

function abort(row, then) {
  ask({
    title: `Abort the transaction of ${row.id}`,
    action: "Abort",
    isDangerous: true,
    fields: [h("p", null, `The transaction's records will not be delivered to read_committed consumers. Its producer (ID ${row.producer_id}) will be fenced and must be restarted.`)],
    act: async () => {
      await api.post(["transaction", "abort"], {}, { id: row.id });
      note("Aborted the transaction.");
      await then();
    },
  });
}
