// Which page is shown: the part of the address behind the #.

import * as api from "./api.js";
import * as brokers from "./brokers.js";
import * as clients from "./clients.js";
import * as connections from "./connections.js";
import { h, name, note } from "./dom.js";
import * as groups from "./groups.js";
import { logOut, storedToken } from "./login.js";
import * as mirrors from "./mirrors.js";
import * as overview from "./overview.js";
import * as quorum from "./quorum.js";
import * as schemas from "./schemas.js";
import * as security from "./security.js";
import * as topic from "./topic.js";
import * as topics from "./topics.js";
import * as transactions from "./transactions.js";
import * as znodes from "./znodes.js";

const PAGES = [
  { title: "Overview", path: "", show: overview.show, needs: "may_describe_cluster" },
  { title: "Brokers", path: "brokers", show: brokers.show, needs: "may_describe_cluster" },
  { title: "Topics", path: "topics", show: (page) => (page.path.length > 1 ? topic.show(page) : topics.show(page)) },
  { title: "Schemas", path: "schemas", show: schemas.show },
  { title: "Consumer groups", path: "groups", show: groups.show },
  { title: "Transactions", path: "transactions", show: transactions.show },
  { title: "Mirrors", path: "mirrors", show: mirrors.show, needs: "may_describe_cluster" },
  { title: "Connections", path: "connections", show: connections.show, needs: "may_describe_cluster" },
  { title: "Clients", path: "clients", show: clients.show, needs: "may_describe_configs" },
  { title: "Quorum", path: "quorum", show: quorum.show, needs: "may_describe_cluster" },
  { title: "Znodes", path: "znodes", show: znodes.show, needs: "is_super_user" },
  { title: "Security", path: "users", show: security.show, needs: "may_describe_cluster" },
];

const main = document.getElementById("main");
const nav = document.getElementById("nav");
let current = null;
let session = null;

/** `#/topics/orders?search=x` as a path and a query. */
function route() {
  const [path, query] = location.hash.replace(/^#\/?/, "").split(/\?(.*)/s);
  const decode = (part) => {
    try {
      return decodeURIComponent(part);
    } catch {
      return part;
    }
  };
  return { path: path.split("/").map(decode), query: new URLSearchParams(query ?? "") };
}

async function show() {
  current?.abort();
  const leaving = new AbortController();
  current = leaving;
  const { path, query } = route();
  main.replaceChildren(h("p", { class: "quiet" }, "Loading…"));
  try {
    session ??= await api.get(["session"], {}, leaving.signal);
    const pages = PAGES.filter((known) => !known.needs || session[known.needs]);
    const page = PAGES.find((known) => known.path && known.path === path[0]) ?? pages[0];
    nav.replaceChildren(...pages.map((known) =>
      h("a", { href: `#/${known.path}`, "aria-current": known === page ? "page" : null }, known.title)),
    h("span", { class: "user" }, session.principal && name(session.principal.replace(/^User:/, "")),
      storedToken() && h("button", { class: "link", type: "button", onclick: logOut }, "Log out")));
    nav.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
    document.title = `${path.length > 1 && path[1] ? `${path[1]} · ` : ""}${page.title}`;
    await page.show({ main, path, query, signal: leaving.signal, isReadOnly: session.is_read_only, session });
  } catch (error) {
    if (leaving.signal.aborted) return;
    main.replaceChildren(h("div", { class: "note bad", role: "alert" }, h("p", null, error.message),
      h("button", { type: "button", onclick: show }, "Retry")));
  }
}

addEventListener("hashchange", () => {
  show();
  main.focus({ preventScroll: true });
  scrollTo(0, 0);
});
// The slash goes to the page's search, as on other sites.
addEventListener("keydown", (event) => {
  const isTyping = event.target.closest?.("input, textarea, select, dialog");
  const search = main.querySelector("input[type=search]");
  if (event.key === "/" && !isTyping && !event.ctrlKey && !event.metaKey && search) {
    event.preventDefault();
    search.focus();
  }
});
addEventListener("unhandledrejection", (event) => {
  if (event.reason?.name === "AbortError") event.preventDefault();
  else note(event.reason?.message ?? "An unexpected error occurred.", true);
});
show();
