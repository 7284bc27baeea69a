// The cluster at a glance.

import * as api from "./api.js";
import { chart } from "./chart.js";
import { facts, h, name, table } from "./dom.js";
import { byteRate, number, short } from "./format.js";
import { link, problems, repeat, silent } from "./page.js";

const PAUSE_MS = 5000;
// The kinds of problems that are shown as badges instead of sentences.
const BADGED = ["offline", "under_replicated", "under_min_isr", "no_controller", "broker_down"];

export async function show({ main, signal }) {
  const state = h("div", { class: "card" });
  const brokers = h("section", { class: "card" });
  const charts = h("div", { class: "cards" });
  let shown = "";
  const whose = h("select", { "aria-label": "Show metrics for", onchange: () => {
    shown = whose.value;
    figuresOf();
  } });
  main.replaceChildren(h("div", { class: "head" }, h("h1", null, "Overview"), whose), state, charts, brokers);
  const figuresOf = async () => {
    const found = await api.get(["history"], { broker: shown }, signal);
    charts.replaceChildren(...[silent(found.silent_brokers), ...lines(found)].filter(Boolean));
  };
  await repeat(signal, PAUSE_MS, async () => {
    const cluster = await api.get(["cluster"], {}, signal);
    state.replaceChildren(...health(cluster), figures(cluster));
    if (whose.options.length !== cluster.brokers.length + 1) {
      whose.replaceChildren(h("option", { value: "" }, "All brokers"), ...cluster.brokers.map((broker) => h("option", { value: broker.id }, `Broker ${broker.id}`)));
      whose.value = shown;
      whose.classList.toggle("hidden", cluster.brokers.length < 2);
    }
    await figuresOf();
    brokers.replaceChildren(h("h2", null, "Brokers"), table([
      { title: "Broker", cell: (broker) => [h("a", { href: link(["brokers", broker.id]) }, String(broker.id)), broker.id === cluster.active_controller ? [" ", h("span", { class: "badge quiet" }, "active controller")] : null] },
      { title: "State", cell: (broker) => [broker.is_up ? h("span", { class: "good" }, "up") : h("span", { class: "bad" }, "down"), cordon(broker)] },
      { title: "Address", cell: (broker) => (broker.host ? name(`${broker.host}:${broker.port}`) : "–") },
      { title: "Rack", cell: (broker) => (broker.rack ? name(broker.rack) : "") },
      { title: "Leaders", number: true, cell: (broker) => number(broker.leads) },
      { title: "Replicas", number: true, cell: (broker) => number(broker.partitions) },
    ], cluster.brokers, "No brokers are registered."));
  });
}

function lines({ points, interval_ms: interval }) {
  const gap = interval * 2.5;
  const ms = (value) => `${short(value)} ms`;
  return [
    chart("Throughput", points, [
      { title: "in", of: (point) => point.bytes_in }, { title: "out", of: (point) => point.bytes_out },
    ], byteRate, gap),
    chart("Records in", points, [{ title: "records/s", of: (point) => point.records_in }], short, gap),
    chart("Produce latency, p99", points, [
      { title: "total", of: (point) => point.produce.p99_ms }, { title: "journal write and fsync", of: (point) => point.commit.p99_ms },
      points.some((point) => point.replication.rate) ? { title: "replication", of: (point) => point.replication.p99_ms } : null,
    ].filter(Boolean), ms, gap),
    chart("Requests per second", points, [
      { title: "produce", of: (point) => point.produce.rate }, { title: "fetch", of: (point) => point.fetch.rate }, { title: "partition errors", of: (point) => point.refused },
    ], short, gap),
  ];
}

function cordon({ log_dirs: all, cordoned_log_dirs: cordoned }) {
  return cordoned ? [" ", h("span", { class: "badge quiet" }, cordoned === all ? "cordoned" : `${cordoned} of ${all} directories cordoned`)] : null;
}

function health(cluster) {
  const unbadged = cluster.problems.filter(({ kind }) => !BADGED.includes(kind));
  const found = [
    ...problems(cluster),
    cluster.problems.some(({ kind }) => kind === "no_controller") ? h("span", { class: "badge bad" }, "no active controller") : null,
    ...cluster.brokers.filter((broker) => !broker.is_up).map((broker) => h("span", { class: "badge bad" }, `broker ${broker.id} down`)),
  ].filter(Boolean);
  return [
    found.length ? h("p", null, found.flatMap((one) => [one, " "]), h("a", { href: link(["topics"], { problems: true, internal: true }) }, "Show affected topics"))
      : !unbadged.length && h("p", { class: "good" }, "● All partitions are online and fully replicated."),
    ...unbadged.map(({ text }) => h("p", { class: "note bad" }, text[0].toUpperCase() + text.slice(1))),
  ].filter(Boolean);
}

function figures(cluster) {
  const [up, all] = [cluster.brokers.filter((broker) => broker.is_up).length, cluster.brokers.length];
  return facts([
    ["Topics", h("a", { href: link(["topics"]) }, number(cluster.topics))],
    ["Partitions", number(cluster.partitions)],
    up < all ? ["Brokers", `${number(up)} of ${number(all)}`, "bad"] : ["Brokers", number(all)],
    ["Version", cluster.version],
    ["Cluster ID", cluster.cluster_id, "small mono"],
  ]);
}
