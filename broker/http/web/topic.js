// One topic: its records, its partitions, its configs.

import * as api from "./api.js";
import { configTable } from "./configs.js";
import { ask, facts, field, h, name, note, table } from "./dom.js";
import { bytes, number } from "./format.js";
import { groupTable } from "./groups.js";
import { link, pager, permissions, silent } from "./page.js";
import * as records from "./records.js";

const LIMIT = 100;
const TABS = { "": "Records", partitions: "Partitions", groups: "Consumer groups", configs: "Configs" };
const NEEDS = { "": "READ", configs: "DESCRIBE_CONFIGS" };

export async function show(page) {
  const { main, path: [, topic] } = page;
  const may = await permissions(page, { topic });
  const tabs = Object.entries(TABS).filter(([key]) => !NEEDS[key] || may(NEEDS[key]));
  const tab = page.path[2] ?? tabs[0][0];
  const content = h("div", { class: "stack" });
  const buttons = h("div", { class: "row" },
    may("WRITE") && h("button", { type: "button", onclick: () => records.send(topic) }, "Produce record"),
    may("DELETE") && h("button", { class: "danger", type: "button", onclick: () => drop(topic) }, "Delete"));
  main.replaceChildren(
    h("div", null, h("a", { class: "crumb", href: link(["topics"]) }, "Topics"),
      h("div", { class: "head" }, h("h1", null, name(topic)), buttons)),
    h("div", { class: "tabs", role: "navigation", "aria-label": "Topic sections" }, tabs.map(([key, title]) =>
      h("a", { href: link(key ? ["topics", topic, key] : ["topics", topic]), "aria-current": key === tab ? "page" : null }, title))),
    content);
  if (tab === "partitions") await partitions({ ...page, isReadOnly: !may("ALTER") }, topic, content);
  else if (tab === "groups") await groups(page, topic, content);
  else if (tab === "configs") await configs({ ...page, isReadOnly: !may("ALTER_CONFIGS") }, topic, content);
  else await records.show(page, topic, content);
}

async function partitions({ signal, isReadOnly }, topic, content) {
  const load = async (from = 0) => {
    const found = await api.get(["topics", topic], { from, limit: LIMIT }, signal);
    const list = (brokers) => brokers.join(", ");
    const replicas = (row) => {
      const missing = row.replicas.filter((broker) => !row.in_sync_replicas.includes(broker));
      return [list(row.replicas), missing.length ? h("span", { class: "warn" }, ` (out of sync: ${list(missing)})`) : null];
    };
    const known = (offset) => (offset === null ? "–" : number(offset));
    content.replaceChildren(...[
      h("div", { class: "card" }, facts([
        ["Partitions", number(found.partitions.total)],
        ["Size", bytes(found.bytes)],
        ...(found.remote_bytes === null ? [] : [["Remote size", bytes(found.remote_bytes)]]),
        ["Topic ID", found.id, "small mono"],
      ])),
      silent(found.partitions.silent_brokers),
      h("div", { class: "card" },
        table([
          { title: "Partition", cell: (row) => h("a", { href: link(["topics", topic], { partition: row.partition }) }, String(row.partition)) },
          { title: "Leader", number: true, cell: (row) => row.leader ?? h("span", { class: "bad" }, "none") },
          { title: "Replicas", cell: replicas },
          { title: "Log start offset", number: true, cell: (row) => known(row.start_offset) },
          { title: "Log end offset", number: true, cell: (row) => known(row.end_offset) },
          { title: "Size", number: true, cell: (row) => bytes(row.bytes) },
          ...(found.remote_bytes === null ? [] : [{ title: "Remote size", number: true, cell: (row) => bytes(row.remote_bytes) }]),
        ], found.partitions.items, "No partitions."),
        pager(found.partitions, LIMIT, load)),
      isReadOnly || found.is_internal ? null : h("div", null, h("button", { type: "button", onclick: () => grow(topic, found.partitions.total, load) }, "Add partitions")),
    ].filter(Boolean));
  };
  await load();
}

async function groups(page, topic, content, from = 0) {
  const found = await api.get(["topics", topic, "groups"], { from, limit: LIMIT }, page.signal);
  content.replaceChildren(h("div", { class: "card" }, groupTable(found), pager(found, LIMIT, (next) => groups(page, topic, content, next))));
}

function grow(topic, count, then) {
  ask({
    title: `Add partitions to ${topic}`,
    action: "Add",
    fields: [
      h("p", null, "Existing records are not moved, so new records with the same key may go to a different partition. The partition count cannot be reduced later."),
      field("New total partition count", h("input", { name: "count", type: "number", min: count + 1, value: count + 1, required: true })),
    ],
    act: async (form) => {
      await api.post(["topics", topic, "partitions"], { count: Number(form.get("count")) });
      await then();
    },
  });
}

async function configs({ signal, isReadOnly }, topic, content) {
  const path = ["topics", topic, "configs"];
  content.replaceChildren(...configTable(await api.get(path, {}, signal), "topic", isReadOnly ? null : (changes) => api.post(path, changes)));
}

function drop(topic) {
  ask({
    title: `Delete topic ${topic}`,
    action: "Delete permanently",
    isDangerous: true,
    fields: [
      h("p", null, "This deletes the topic and all of its records. It cannot be undone."),
      field("Type the topic name to confirm", h("input", { name: "name", required: true, autocomplete: "off" })),
    ],
    act: async (form) => {
      if (form.get("name") !== topic) throw new Error("The name does not match.");
      await api.remove(["topics", topic]);
      note(`Deleted topic ${topic}.`);
      location.hash = link(["topics"]);
    },
  });
}
