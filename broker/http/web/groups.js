// Consumer groups and share groups: members, lag and offset resets.

import * as api from "./api.js";
import { chart } from "./chart.js";
import { STAY, ask, facts, field, h, name, note, table } from "./dom.js";
import { count, number, short } from "./format.js";
import { calmly, link, pager, permissions, repeat, replace, silent } from "./page.js";
import * as queue from "./queue.js";

const LIMIT = 50;
const OFFSETS = 100;
const PAUSE_MS = 5000;
/** Between two points of the lag, with room for a slow one. */
const GAP_MS = 100000;

export function show(page) {
  return page.query.has("id") ? group(page, page.query.get("id")) : list(page);
}

/** The lag of a group is a lower bound while a partition is unavailable. */
const totalLag = (group) => (group.is_lag_complete === false && group.lag !== null ? "≥ " : "") + number(group.lag);

/** A page of groups. */
export function groupTable(found) {
  return [silent(found.silent_brokers), table([
    { title: "Group", cell: (row) => h("a", { href: link(["groups"], { id: row.id }) }, row.id ? name(row.id) : "(empty group ID)") },
    { title: "State", cell: (row) => state(row.state) },
    { title: "Protocol", cell: (row) => [row.type, row.protocol_type && !["consumer", row.type].includes(row.protocol_type) ? [" (", name(row.protocol_type), ")"] : null] },
    { title: "Coordinator", number: true, cell: (row) => String(row.coordinator) },
    { title: "Lag", number: true, cell: totalLag },
  ], found.items, "No groups found.")];
}

async function list({ main, query, signal }) {
  const wanted = { search: query.get("search") ?? "", state: query.get("state") ?? "", from: Number(query.get("from") ?? 0) };
  const rows = h("div", { class: "card" });
  const load = async (change = {}) => {
    Object.assign(wanted, { from: 0 }, change);
    replace(["groups"], { ...wanted, from: wanted.from || null });
    const found = await api.get(["groups"], { ...wanted, limit: LIMIT }, signal);
    rows.replaceChildren(...[...groupTable(found), pager(found, LIMIT, (from) => load({ from }))].filter(Boolean));
  };
  const states = ["", "Stable", "Empty", "PreparingRebalance", "CompletingRebalance", "Assigning", "Reconciling", "Dead"];
  main.replaceChildren(
    h("h1", null, "Consumer groups"),
    h("div", { class: "row" },
      field("Search", h("input", { type: "search", value: wanted.search, placeholder: "Group ID", oninput: calmly((event) => load({ search: event.target.value })) }), "grow"),
      field("State", h("select", { onchange: (event) => load({ state: event.target.value }) },
        states.map((one) => h("option", { value: one, selected: one === wanted.state }, one || "All"))))),
    rows);
  await load({ from: wanted.from });
}

const offsetTitle = (/** @type {boolean} */ isShare) => (isShare ? "Start offset" : "Committed offset");
const state = (text) => h("span", { class: text === "Stable" ? "good" : text === "Empty" ? "quiet" : "warn" }, text);

async function group(page, id) {
  const { main, signal, isReadOnly } = page;
  const may = await permissions(page, { group: id });
  const actions = h("div", { class: "row" });
  const configs = h("div", { class: "stack" });
  const content = h("div", { class: "stack" });
  let from = 0;
  let isShare = false;
  let isPaused = null;
  const loadAll = async () => {
    await load();
    if (isShare && may("DESCRIBE_CONFIGS")) configs.replaceChildren(...await queue.configs({ ...page, isReadOnly: !may("ALTER_CONFIGS") }, id, load));
  };
  const load = async () => {
    const found = await api.get(["group"], { id, from, limit: OFFSETS }, signal);
    isShare = found.type === "share";
    // Replacing the buttons takes their focus.
    if (isPaused !== found.is_paused) {
      isPaused = found.is_paused;
      actions.replaceChildren(...[
        isShare && may("ALTER_CONFIGS") && queue.pauseButton(found, loadAll),
        may("READ") && h("button", { type: "button", onclick: () => reset(id, isShare, load) }, "Reset offsets"),
        may("DELETE") && h("button", { class: "danger", type: "button", onclick: () => drop(id, isShare) }, "Delete"),
      ].filter(Boolean));
    }
    const go = (to) => {
      from = to;
      load();
    };
    content.replaceChildren(...[
      h("div", { class: "card" }, facts([
        ["State", state(found.state)], ["Lag", totalLag(found)], ["Members", number(found.members.length)],
        ["Protocol", [found.type, found.assignor ? [", ", name(found.assignor)] : null], "small"], ["Coordinator", `broker ${found.coordinator}`, "small"],
        ...isShare ? queue.facts(found) : [],
      ])),
      ...isShare ? queue.blocked(found) : [],
      found.history && chart("Lag", found.history, [{ title: "records", of: (point) => point.lag }], short, GAP_MS),
      silent(found.offsets.silent_brokers),
      h("section", { class: "card" }, h("h2", null, "Members"), table([
        { title: "Client ID", cell: (row) => name(row.client_id) },
        { title: "Host", cell: (row) => name(row.host) },
        { title: "Member or instance ID", cell: (row) => h("span", { class: "mono quiet" }, name(row.instance_id ?? row.id)) },
        { title: "Assignment", cell: (row) => [
          partitions(row.has),
          row.will_have ? h("div", { class: "warn" }, "Target assignment: ", partitions(row.will_have)) : null,
          Object.keys(row.standby).length ? h("div", { class: "quiet" }, "Standby: ", partitions(row.standby)) : null,
        ] },
      ], found.members, "No active members.")),
      h("section", { class: "card" }, h("h2", null, "Offsets"), table([
        { title: "Topic : partition", cell: (row) => [h("a", { href: link(["topics", row.topic], { partition: row.partition, from: "offset", at: row.committed }) }, name(row.topic)), ` : ${row.partition}`] },
        { title: offsetTitle(isShare), number: true, cell: (row) => number(row.committed) },
        { title: "Log end offset", number: true, cell: (row) => number(row.end_offset) },
        { title: "Lag", number: true, cell: (row) => number(row.lag) },
        isShare
          ? { title: "Members", number: true, cell: (row) => number(row.member_count) }
          : { title: "Client ID", cell: (row) => (row.client_id === null ? "" : name(row.client_id)) },
        { title: "", cell: (row) => !isReadOnly && may("READ") && h("button", {
          class: "link", type: "button", "aria-label": `Reset partition ${row.partition} of ${row.topic}`, onclick: () => reset(id, isShare, load, row),
        }, "Reset") },
      ], found.offsets.items, isShare ? "No start offsets." : "No committed offsets."), pager(found.offsets, OFFSETS, go)),
    ].filter(Boolean));
  };
  main.replaceChildren(
    h("div", null, h("a", { class: "crumb", href: link(["groups"]) }, "Consumer groups"),
      h("div", { class: "head" }, h("h1", null, id ? name(id) : "(empty group ID)"),
        isReadOnly ? null : actions)),
    content, configs);
  await loadAll();
  // Nothing changes under somebody who is in the middle of it.
  await repeat(signal, PAUSE_MS, () => (document.querySelector("dialog") || content.contains(document.activeElement) ? null : load()));
}

/** `orders: 0–3, 7` */
function partitions(topics) {
  const entries = Object.entries(topics);
  if (!entries.length) return h("span", { class: "quiet" }, "none");
  return entries.map(([topic, numbers]) => h("div", null, name(topic), ": ", ranges(numbers)));
}

function ranges(numbers) {
  const sorted = [...numbers].sort((a, b) => a - b);
  const parts = [];
  for (const one of sorted) {
    const last = parts[parts.length - 1];
    if (last && last[1] === one - 1) last[1] = one;
    else parts.push([one, one]);
  }
  return parts.map(([first, last]) => (first === last ? first : `${first}–${last}`)).join(", ");
}

function drop(id, isShare) {
  ask({
    title: `Delete group ${id}`,
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, isShare
      ? "This deletes the group's start offsets and acknowledgements. Consumers that use this group ID later start according to share.auto.offset.reset."
      : "This deletes the group's committed offsets. Consumers that use this group ID later start according to their auto.offset.reset setting.")],
    act: async () => {
      await api.remove(["group"], { id });
      note("Deleted the group.");
      location.hash = link(["groups"]);
    },
  });
}

const TARGETS = {
  earliest: "Earliest (reprocess all records)",
  latest: "Latest (skip all existing records)",
  time: "Timestamp",
  offset: "Specific offset",
  shift: "Shift by (negative to move back)",
};

/** First what would be, then exactly that. */
function reset(id, isShare, then, { topic, partition } = {}) {
  const isChange = (row) => row.new !== null && (isShare || row.new !== row.committed);
  const preview = h("div", { class: "scroll" });
  const value = h("input", { name: "value" });
  const line = field("Value", value, "hidden");
  let plan = null;
  const forget = () => {
    plan = null;
    preview.replaceChildren();
    submit().textContent = "Preview";
  };
  const to = h("select", { name: "to", onchange: () => {
    const kind = to.value;
    line.className = ["earliest", "latest"].includes(kind) ? "hidden" : "";
    value.type = kind === "time" ? "datetime-local" : "number";
    value.value = "";
    forget();
  } }, Object.entries(TARGETS).map(([key, title]) => h("option", { value: key }, title)));
  value.addEventListener("input", forget);
  const dialog = ask({
    title: `Reset offsets of ${id}`,
    action: "Preview",
    fields: [
      isShare ? h("p", null, "All records from the new start offset on are delivered again, including acknowledged ones.") : null,
      field("Reset to", to), line,
      field("Topic (leave empty for all topics of the group)", h("input", { name: "topic", value: topic, autocomplete: "off", oninput: forget })),
      field("Partition (leave empty for all partitions)", h("input", { name: "partition", type: "number", min: 0, value: partition, oninput: forget })),
      preview,
    ],
    act: async (form) => {
      if (plan) {
        const offsets = plan.filter(isChange).map((row) => ({ topic: row.topic, partition: row.partition, offset: row.new }));
        await api.post(["group", "offsets"], { offsets }, { id });
        note("Offsets reset.");
        then();
        return;
      }
      const given = form.get("value");
      const found = await api.get(["group", "offsets"], {
        id, to: form.get("to"), topic: form.get("topic").trim(), partition: form.get("partition"),
        value: form.get("to") === "time" ? new Date(given).getTime() : given,
      });
      const changes = found.offsets.filter(isChange).length;
      preview.replaceChildren(table([
        { title: "Topic : partition", cell: (row) => [name(row.topic), ` : ${row.partition}`] },
        { title: offsetTitle(isShare), number: true, cell: (row) => number(row.committed) },
        { title: "New offset", number: true, cell: (row) => number(row.new) },
        { title: "New lag", number: true, cell: (row) => number(row.new_lag) },
        { title: "", cell: (row) => row.note },
      ], found.offsets, "No offsets to reset."));
      if (!changes) throw new Error("This reset would not change any offsets.");
      plan = found.offsets;
      submit().textContent = `Reset ${count(changes, "offset")}`;
      return STAY;
    },
  });
  const submit = () => dialog.querySelector("button[type=submit]");
}
