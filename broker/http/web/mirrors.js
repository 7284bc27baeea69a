// Mirrors of other clusters: their state, problems, and the lag of each topic.

import * as api from "./api.js";
import { facts, h, name, table } from "./dom.js";
import { number, time } from "./format.js";
import { link, pager, repeat } from "./page.js";

/** @typedef {{ topic: string | null, message: string, is_failure: boolean }} Problem */
/**
 * @typedef {{ name: string, state: keyof typeof MEANINGS, switch: string | null, settings: Record<string, string[]>,
 *   source_cluster_id: string, topics: number, lag: number | null, cut_time_ms: number | null, problems: Problem[] }} Mirror
 */
/** @typedef {{ name: string, is_writable: boolean, lag: number | null, partitions: { state: string }[] }} Topic */

const PAUSE_MS = 5000;
const LIMIT = 50;
const MIRRORS_MAX = 500;

const MEANINGS = {
  mirroring: "The topics are read-only copies.",
  paused: "Nothing is copied, and the topics are read-only.",
  promoting: "The topics become writable once the source's writes have stopped and are copied.",
  resuming: "The promotion was canceled. The source becomes writable again once it is reachable.",
  stopping: "Each topic becomes writable once all its partitions have stopped.",
  stopped: "The topics are writable, and nothing is copied.",
  fenced: "The other cluster has taken over. The topics reject producers, and nothing is copied.",
};

/** @param {{ main: HTMLElement, path: string[], signal: AbortSignal }} page */
export async function show({ main, path, signal }) {
  const content = h("div", { class: "stack" });
  const selected = path[1];
  let from = 0;
  const load = async () => {
    /** @type {{ items: Mirror[] }} */
    const { items } = await api.get(["mirrors"], { limit: MIRRORS_MAX }, signal);
    if (!selected) return content.replaceChildren(...items.flatMap(problems), h("div", { class: "card" }, list(items)));
    const topics = await api.get(["mirrors", selected, "topics"], { from, limit: LIMIT }, signal);
    const mirror = items.find((one) => one.name === selected);
    content.replaceChildren(...(mirror ? [...problems(mirror), summary(mirror)] : []),
      h("div", { class: "card" }, topicTable(topics.items), pager(topics, LIMIT, (/** @type {number} */ next) => ((from = next), load()))));
  };
  main.replaceChildren(
    h("h1", null, selected ? ["Mirror ", name(selected)] : "Mirrors"),
    h("p", { class: "quiet" }, "A mirror keeps read-only copies of another cluster's topics. Create and switch mirrors with ", h("code", null, "brokerctl mirror"), "."),
    content);
  await repeat(signal, PAUSE_MS, load);
}

/** @param {Mirror} mirror */
function state(mirror) {
  const isFailing = mirror.problems.some((problem) => problem.is_failure);
  const kind = isFailing ? "bad" : mirror.state === "mirroring" ? "good" : "warn";
  return h("span", { class: `badge ${kind}` }, mirror.state, mirror.switch && ` (${mirror.switch})`);
}

/** @param {Mirror} mirror */
function source({ settings, source_cluster_id: id }) {
  const values = ["bootstrap.servers", "client.config", "bucket.config"].map((setting) => settings[setting]?.join(", "));
  return name(values.find(Boolean) ?? `cluster ${id}`);
}

/** @param {Mirror} mirror */
function problems(mirror) {
  return mirror.problems.map((problem) => h("p", { class: problem.is_failure ? "note bad" : "note" },
    name(mirror.name), problem.topic && [", topic ", name(problem.topic)], ": ", name(problem.message)));
}

/** @param {Mirror[]} mirrors */
function list(mirrors) {
  /** @type {{ title: string, number?: boolean, cell: (mirror: Mirror) => unknown }[]} */
  const columns = [
    { title: "Mirror", cell: (mirror) => h("a", { href: link(["mirrors", mirror.name]) }, name(mirror.name)) },
    { title: "State", cell: state },
    { title: "Source", cell: source },
    { title: "Topics", number: true, cell: (mirror) => number(mirror.topics) },
    { title: "Lag", number: true, cell: (mirror) => number(mirror.lag) },
  ];
  return table(columns, mirrors, "This cluster has no mirrors.");
}

/** @param {Mirror} mirror */
function summary(mirror) {
  const settings = Object.entries(mirror.settings).map(([setting, values]) => [setting, name(values.join(", "))]);
  return h("div", { class: "card" }, h("p", null, MEANINGS[mirror.state]), facts([
    ["State", state(mirror)], ["Lag", number(mirror.lag)], ["Source cluster", name(mirror.source_cluster_id)],
    ["Newest cut", mirror.cut_time_ms === null ? "none" : time(mirror.cut_time_ms)], ...settings,
  ]));
}

/** @param {Topic[]} topics */
function topicTable(topics) {
  /** @param {Topic} topic */
  const states = ({ partitions }) => [...new Set(partitions.map((partition) => partition.state))].map((one) =>
    h("div", { class: one === "diverged" ? "bad" : null }, `${number(partitions.filter((partition) => partition.state === one).length)} ${one}`));
  /** @type {{ title: string, number?: boolean, cell: (topic: Topic) => unknown }[]} */
  const columns = [
    { title: "Topic", cell: (topic) => h("a", { href: link(["topics", topic.name]) }, name(topic.name)) },
    { title: "Access", cell: (topic) => (topic.is_writable ? "writable" : "read-only") },
    { title: "Partitions", cell: states },
    { title: "Lag", number: true, cell: (topic) => number(topic.lag) },
  ];
  return table(columns, topics, "The mirror has no topics.");
}
