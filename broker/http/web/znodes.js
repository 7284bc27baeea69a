// The tree of ZooKeeper's clients: a node with its data, and its children.

import * as api from "./api.js";
import { ask, facts, field, h, name, note, seen, table } from "./dom.js";
import { bytes, time } from "./format.js";
import { calmly, pager } from "./page.js";

const LIMIT = 100;

const address = (path) => `#/znodes?${new URLSearchParams({ path })}`;
const child = (path, own) => (path === "/" ? `/${own}` : `${path}/${own}`);

export async function show({ main, query, signal, isReadOnly }) {
  const path = query.get("path") || "/";
  const box = h("div", null);
  let search = "";
  const load = async (from = 0) => {
    const node = await api.get(["znodes"], { path, search, from, limit: LIMIT }, signal);
    box.replaceChildren(...(node.is_used ? content(node, path, isReadOnly, load) : [
      h("p", { class: "note" }, "There are no znodes yet. ZooKeeper clients connect to the address in zookeeper_listen."),
      isReadOnly ? "" : h("button", { type: "button", onclick: () => write(path, null, load) }, "Create znode")]));
  };
  main.replaceChildren(
    h("h1", null, "Znodes"),
    h("p", null, way(path)),
    field("Search", h("input", { type: "search", placeholder: "Child name", oninput: calmly((event) => { search = event.target.value; load(); }) })),
    box);
  await load();
}

/** Links to all nodes above. */
function way(path) {
  const names = path.split("/").filter(Boolean);
  return [h("a", { href: address("/") }, "/"), names.map((own, at) => [
    at ? "/" : null, h("a", { href: address(`/${names.slice(0, at + 1).join("/")}`) }, name(own))])];
}

function content(node, path, isReadOnly, load) {
  const data = node.data?.text ?? node.data?.hex ?? "";
  const canChange = !isReadOnly && node.data?.hex === undefined && !node.data?.is_cut;
  return [
    h("section", { class: "card" },
      h("div", { class: "head" }, h("h2", null, "Data"), isReadOnly ? null : h("div", { class: "row" },
        canChange ? h("button", { type: "button", onclick: () => write(path, data, load) }, "Edit") : null,
        path === "/" ? null : h("button", { class: "danger", type: "button", onclick: () => remove(path) }, "Delete"))),
      facts([["Size", bytes(node.bytes)], ["Version", node.version], ["Modified", time(node.modified_ms)],
        node.session ? ["Ephemeral owner", node.session] : null]),
      data ? h("pre", { class: "whole" }, seen(data), node.data.is_cut ? "…" : null) : h("p", { class: "empty" }, "No data.")),
    h("section", { class: "card" },
      h("div", { class: "head" }, h("h2", null, "Children"), isReadOnly ? null : h("button", { type: "button", onclick: () => write(path, null, load) }, "Create znode")),
      table([{ title: "Name", cell: (own) => h("a", { href: address(child(path, own)) }, name(own)) }], node.children, "No children."),
      pager({ ...node, items: node.children }, LIMIT, load) ?? ""),
  ];
}

/** Asks for a node's data, or for a new child if there are none. */
function write(path, data, then) {
  ask({
    title: data === null ? "Create znode" : "Edit data",
    action: "Save",
    fields: [
      data === null ? field(`Name (under ${path})`, h("input", { name: "name", required: true, autocomplete: "off" })) : h("p", null, name(path)),
      field("Data", h("textarea", { name: "data", rows: "8" }, data ?? "")),
    ],
    act: async (form) => {
      await api.post(["znodes"], { path: data === null ? child(path, form.get("name")) : path, data: form.get("data") });
      await then();
    },
  });
}

function remove(path) {
  ask({
    title: "Delete znode",
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, name(path))],
    act: async () => {
      await api.remove(["znodes"], { path });
      note(`Deleted znode ${path}.`);
      location.hash = address(path.slice(0, path.lastIndexOf("/")) || "/");
    },
  });
}
