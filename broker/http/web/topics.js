// The list of topics, and new ones.

import * as api from "./api.js";
import { ask, field, filters, h, name, note, table } from "./dom.js";
import { bytes, number } from "./format.js";
import { calmly, link, pager, problems, replace, silent } from "./page.js";

const LIMIT = 50;

export async function show({ main, query, signal, isReadOnly, session }) {
  const wanted = {
    search: query.get("search") ?? "",
    internal: query.has("internal"),
    problems: query.has("problems"),
    sort: query.get("sort") ?? "name",
    from: Number(query.get("from") ?? 0),
  };
  const list = h("div", { class: "card" });
  const load = async (change = {}) => {
    Object.assign(wanted, { from: 0 }, change);
    replace(["topics"], { ...wanted, from: wanted.from || null, sort: wanted.sort === "name" ? null : wanted.sort });
    const found = await api.get(["topics"], { ...wanted, limit: LIMIT }, signal);
    list.replaceChildren(...[silent(found.silent_brokers), rows(found.items), pager(found, LIMIT, (from) => load({ from }))].filter(Boolean));
  };
  const check = (title, key) => field(title, h("input", { type: "checkbox", checked: wanted[key], onchange: (event) => load({ [key]: event.target.checked }) }), "check");
  main.replaceChildren(
    h("div", { class: "head" }, h("h1", null, "Topics"),
      isReadOnly || !session.may_create_topics ? null : h("button", { class: "main", type: "button", onclick: create }, "Create topic")),
    h("div", { class: "row" },
      field("Search", h("input", { type: "search", value: wanted.search, placeholder: "Topic name", oninput: calmly((event) => load({ search: event.target.value })) }), "grow"),
      filters(() => [wanted.internal, wanted.problems], field("Sort by", h("select", { onchange: (event) => load({ sort: event.target.value }) },
        h("option", { value: "name", selected: wanted.sort === "name" }, "Name"),
        h("option", { value: "partitions", selected: wanted.sort === "partitions" }, "Partition count"))),
      check("Show internal topics", "internal"),
      check("Only unhealthy topics", "problems"))),
    list);
  await load({ from: wanted.from });
}

function rows(items) {
  return table([
    { title: "Topic", cell: (topic) => [h("a", { href: link(["topics", topic.name]) }, name(topic.name)), topic.is_internal ? [" ", h("span", { class: "badge quiet" }, "internal")] : null] },
    { title: "State", cell: problems },
    { title: "Partitions", number: true, cell: (topic) => number(topic.partitions) },
    { title: "Replication factor", number: true, cell: (topic) => number(topic.replicas) },
    { title: "Cleanup policy", cell: (topic) => (topic.cleanup_policy === "" ? "none" : topic.cleanup_policy ?? "–") },
    { title: "Records", number: true, cell: records },
    { title: "Size", number: true, cell: (topic) => bytes(topic.bytes) },
  ], items, "No topics found.");
}

/** Compaction leaves gaps between offsets, so the count of a compacted topic is an upper bound. */
const records = (topic) => `${topic.records && topic.cleanup_policy?.includes("compact") ? "≤ " : ""}${number(topic.records)}`;

function create() {
  ask({
    title: "Create topic",
    action: "Create",
    fields: [
      field("Name", h("input", { name: "name", required: true, maxlength: 249, pattern: "[a-zA-Z0-9._\\-]+", title: "Letters, digits, dots, underscores and hyphens", autocomplete: "off" })),
      field("Partitions (leave empty for the broker default)", h("input", { name: "partitions", type: "number", min: 1 })),
      field("Replication factor (leave empty for the broker default)", h("input", { name: "replicas", type: "number", min: 1 })),
      field("Configs (one per line, such as retention.ms=86400000)", h("textarea", { name: "configs", spellcheck: "false" })),
    ],
    act: async (form) => {
      const whole = (key) => (form.get(key) ? Number(form.get(key)) : null);
      await api.post(["topics"], {
        name: form.get("name"), partitions: whole("partitions"), replicas: whole("replicas"), configs: lines(form.get("configs")),
      });
      note(`Created topic ${form.get("name")}.`);
      location.hash = link(["topics", form.get("name")]);
    },
  });
}

/** Lines of name=value; spaces around them do not count. */
function lines(text) {
  const configs = {};
  for (const line of text.split("\n").map((one) => one.trim()).filter(Boolean)) {
    const at = line.indexOf("=");
    if (at < 1) throw new Error(`Invalid config "${line}": expected NAME=VALUE.`);
    configs[line.slice(0, at).trim()] = line.slice(at + 1).trim();
  }
  return configs;
}
