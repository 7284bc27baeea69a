// Users, and who may do what.

import * as api from "./api.js";
import { ask, field, h, name, note, table } from "./dom.js";
import { calmly, pager } from "./page.js";
import { change, columns as ofQuotas } from "./quotas.js";

const LIMIT = 50;
const RESOURCES = ["TOPIC", "GROUP", "CLUSTER", "TRANSACTIONAL_ID", "DELEGATION_TOKEN", "USER"];
const OPERATIONS = ["READ", "WRITE", "ALL", "CREATE", "DELETE", "ALTER", "DESCRIBE", "CLUSTER_ACTION", "DESCRIBE_CONFIGS", "ALTER_CONFIGS", "IDEMPOTENT_WRITE", "CREATE_TOKENS", "DESCRIBE_TOKENS", "TWO_PHASE_COMMIT"];

export async function show({ main, signal, isReadOnly }) {
  let search = "";
  const users = h("section", { class: "card" });
  const acls = h("section", { class: "card" });
  const quotas = h("section", { class: "card" });
  const section = (box, path, title, columns, empty, add) => {
    const load = async (from = 0) => {
      const found = await api.get([path], { search, from, limit: LIMIT }, signal);
      box.replaceChildren(...[
        h("div", { class: "head" }, h("h2", null, title), isReadOnly || found.is_enforced === false ? null : add(load)),
        found.is_enforced === false ? h("p", { class: "note" }, "ACLs are not enforced because no authorizer is configured (authorizer_class_name). All operations are allowed.") : table(columns(load), found.items, empty), pager(found, LIMIT, load)].filter(Boolean));
    };
    return load;
  };
  const link = (title, label, act) => (isReadOnly ? null : h("button", { class: "link danger", type: "button", "aria-label": label, onclick: act }, title));
  const loadUsers = section(users, "users", "Users", (load) => [
    { title: "User", cell: (user) => name(user.name) },
    { title: "Mechanisms", cell: (user) => user.mechanisms.join(", ") },
    { title: "", cell: (user) => link("Delete", `Delete user ${user.name}`, () => remove(user, load)) },
  ], "No users.", (load) => h("button", { type: "button", onclick: () => password(load) }, "Add user or change password"));
  const loadAcls = section(acls, "acls", "ACLs", (load) => [
    { title: "Principal", cell: (entry) => [name(entry.principal), entry.host === "*" ? null : [" from ", name(entry.host)]] },
    { title: "Permission", cell: (entry) => (entry.permission === "ALLOW" ? h("span", { class: "good" }, "ALLOW") : h("span", { class: "bad" }, "DENY")) },
    { title: "Operation", cell: (entry) => entry.operation },
    { title: "Resource", cell: (entry) => [entry.resource_type, " ", name(entry.resource_name), entry.pattern_type === "PREFIXED" ? h("span", { class: "quiet" }, " (prefixed)") : null] },
    { title: "", cell: (entry) => link("Delete", `Delete ACL for ${entry.principal}`, () => forget(entry, load)) },
  ], "No ACLs.", (load) => h("button", { type: "button", onclick: () => allow(load) }, "Add ACL"));
  const loadQuotas = section(quotas, "quotas", "Quotas (per broker)", (load) => ofQuotas(isReadOnly, load), "No quotas.",
    (load) => h("button", { type: "button", onclick: () => change(null, load) }, "Add quota"));
  const load = () => Promise.all([loadUsers(), loadAcls(), loadQuotas()]);
  main.replaceChildren(
    h("h1", null, "Security"),
    field("Search", h("input", { type: "search", placeholder: "User, principal, resource or client ID", oninput: calmly((event) => { search = event.target.value; load(); }) })),
    users, acls, quotas);
  await load();
}

function password(then) {
  ask({
    title: "Add user or change password",
    action: "Save",
    fields: [
      field("Username", h("input", { name: "name", required: true, autocomplete: "off" })),
      field("Password", h("input", { name: "password", type: "password", required: true, autocomplete: "new-password" })),
    ],
    act: async (form) => {
      await api.post(["users"], { name: form.get("name"), password: form.get("password") });
      note(`Saved the credentials of ${form.get("name")}.`);
      await then();
    },
  });
}

function remove(user, then) {
  ask({
    title: `Delete user ${user.name}`,
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, "Existing connections stay authenticated until their sessions end.")],
    act: async () => {
      await api.remove(["user"], { name: user.name });
      await then();
    },
  });
}

function allow(then) {
  const choice = (key, words) => h("select", { name: key }, words.map((word) => h("option", { value: word }, word)));
  ask({
    title: "Add ACL",
    action: "Add",
    fields: [
      field("Principal (such as User:alice, User:* or Group:billing)", h("input", { name: "principal", required: true, value: "User:", autocomplete: "off" })),
      field("Host (IP address, subnet, or * for any)", h("input", { name: "host", required: true, value: "*", autocomplete: "off" })),
      field("Permission", choice("permission", ["ALLOW", "DENY"])),
      field("Operation", choice("operation", OPERATIONS)),
      field("Resource type", choice("resource_type", RESOURCES)),
      field("Resource name (* for any, kafka-cluster for the cluster)", h("input", { name: "resource_name", required: true, autocomplete: "off" })),
      field("Pattern type", h("select", { name: "pattern_type" }, h("option", { value: "LITERAL" }, "LITERAL"), h("option", { value: "PREFIXED" }, "PREFIXED"))),
    ],
    act: async (form) => {
      await api.post(["acls"], Object.fromEntries(form));
      await then();
    },
  });
}

function forget(entry, then) {
  ask({
    title: "Delete ACL",
    action: "Delete",
    isDangerous: true,
    fields: [h("p", null, name(entry.principal), ` ${entry.permission} ${entry.operation} ${entry.resource_type} `, name(entry.resource_name))],
    act: async () => {
      await api.post(["acls", "delete"], entry);
      await then();
    },
  });
}
