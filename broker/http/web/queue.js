// The parts of a group's page that only a share group has.

import * as api from "./api.js";
import { configTable } from "./configs.js";
import { ask, h, name, note } from "./dom.js";
import { link } from "./page.js";

/** @typedef {{ id: string, is_paused: boolean, dead_letter_topic: string | null, blocked: string[] }} ShareGroup */
/** @typedef {import("./configs.js").Config} Config */

const CONFIGS = ["group", "configs"];

/** @param {ShareGroup} group */
export function facts({ is_paused, dead_letter_topic: topic }) {
  return [
    ["Delivery", is_paused ? h("span", { class: "badge warn" }, "Paused") : "Active", "small"],
    ["Dead-letter topic", topic === null ? "none" : h("a", { href: link(["topics", topic]) }, name(topic)), "small"],
  ];
}

/** @param {ShareGroup} group */
export function blocked(group) {
  return group.blocked.map((cause) => h("p", { class: "card warn", role: "alert" }, "Blocked: ", name(cause)));
}

/**
 * @param {ShareGroup} group
 * @param {() => Promise<void>} reload
 */
export function pauseButton({ id, is_paused }, reload) {
  const action = is_paused ? "Resume" : "Pause";
  const onclick = () => ask({
    title: `${action} delivery`,
    action,
    fields: [h("p", null, is_paused
      ? "Consumers receive records again."
      : "Consumers receive no more records, but can acknowledge those they have. The topics' retention still applies.")],
    act: async () => {
      await api.post(CONFIGS, { "share.paused": is_paused ? null : true }, { id });
      await reload();
      note(is_paused ? "Delivery resumed." : "Delivery paused.");
    },
  });
  return h("button", { type: "button", onclick }, action);
}

/**
 * @param {import("./clients.js").Page} page
 * @param {string} id
 * @param {() => Promise<void>} onChange
 */
export async function configs({ signal, isReadOnly }, id, onChange) {
  const relevant = (/** @type {Config[]} */ all) => all.filter((config) => /^(share|errors\.deadletterqueue)\./.test(config.name));
  /** @type {import("./configs.js").Save} */
  const save = async (changes) => {
    const all = await api.post(CONFIGS, changes, { id });
    await onChange();
    return relevant(all);
  };
  return [h("h2", null, "Configs"), ...configTable(relevant(await api.get(CONFIGS, { id }, signal)), "group", isReadOnly ? null : save)];
}
