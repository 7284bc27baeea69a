// The nodes that keep the metadata.

import * as api from "./api.js";
import { facts, h, table } from "./dom.js";
import { duration, number } from "./format.js";
import { repeat } from "./page.js";

const PAUSE_MS = 5000;

export async function show({ main, signal }) {
  const content = h("div", { class: "stack" });
  main.replaceChildren(h("h1", null, "Metadata quorum"), h("p", { class: "quiet" }, "These nodes replicate the cluster metadata: topics, configs and ACLs. A change is committed once a majority of the voters has stored it."), content);
  await repeat(signal, PAUSE_MS, async () => {
    const quorum = await api.get(["quorum"], {}, signal);
    const ago = (at) => (at === null ? "–" : `${duration(Math.max(0, Date.now() - at))} ago`);
    content.replaceChildren(
      h("div", { class: "card" }, facts([
        ["Active controller", `node ${quorum.leader}`], ["Leader epoch", number(quorum.epoch)], ["High watermark", number(quorum.high_watermark)],
      ])),
      h("div", { class: "card" }, table([
        { title: "Node", cell: (node) => [String(node.id), node.is_leader ? [" ", h("span", { class: "badge good" }, "leader")] : null] },
        { title: "Role", cell: (node) => (node.is_voter ? "voter" : "observer") },
        { title: "Log end offset", number: true, cell: (node) => number(node.log_end_offset) },
        { title: "Lag", number: true, cell: (node) => number(node.lag) },
        { title: "Last fetch", cell: (node) => (node.is_leader ? "" : ago(node.last_fetch)) },
        { title: "Last caught up", cell: (node) => (node.is_leader ? "" : ago(node.last_caught_up)) },
      ], quorum.nodes, "No nodes.")));
  });
}
