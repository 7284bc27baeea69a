// Which page is shown: the part of the address behind the #.

import * as api from "./api.js";
import * as clients from "./clients.js";
import { h, note } from "./dom.js";
import * as groups from "./groups.js";
import * as overview from "./overview.js";
import * as quorum from "./quorum.js";
import * as security from "./security.js";
import * as topic from "./topic.js";
import * as topics from "./topics.js";
import * as transactions from "./transactions.js";
import * as znodes from "./znodes.js";

const PAGES = [
  { title: "Overview", path: "", show: overview.show },
  { title: "Topics", path: "topics", show: (page) => (page.path.length > 1 ? topic.show(page) : topics.show(page)) },
  { title: "Consumer groups", path: "groups", show: groups.show },
  { title: "Transactions", path: "transactions", show: transactions.show },
  { title: "Clients", path: "clients", show: clients.show },
  { title: "Quorum", path: "quorum", show: quorum.show },
  { title: "Znodes", path: "znodes", show: znodes.show },
  { title: "Security", path: "users", show: security.show },
];

const main = document.getElementById("main");
const nav = document.getElementById("nav");
let current = null;
let cluster = null;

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
  const page = PAGES.find((known) => known.path === path[0]) ?? PAGES[0];
  nav.replaceChildren(...PAGES.map((known) =>
    h("a", { href: `#/${known.path}`, "aria-current": known === page ? "page" : null }, known.title)));
  nav.querySelector("[aria-current]")?.scrollIntoView({ block: "nearest", inline: "nearest" });
  document.title = `${path.length > 1 && path[1] ? `${path[1]} · ` : ""}${page.title}`;
  main.replaceChildren(h("p", { class: "quiet" }, "Loading…"));
  try {
    cluster ??= await api.get(["cluster"], {}, leaving.signal);
    await page.show({ main, path, query, signal: leaving.signal, isReadOnly: cluster.is_read_only });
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
