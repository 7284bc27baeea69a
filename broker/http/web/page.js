// What several pages need.

import { address, get } from "./api.js";
import { h } from "./dom.js";
import { number } from "./format.js";

/** The address of a page of this console. */
export const link = (path, query) => `#/${address(path, query)}`;

/** Goes there without a new entry in the browser's history. */
export function replace(path, query) {
  history.replaceState(null, "", link(path, query));
}

/** Runs `act` now and then every `ms`, as long as the page is there and somebody can see it. */
export async function repeat(signal, ms, act) {
  while (!signal.aborted) {
    if (!document.hidden) await act();
    await new Promise((done) => {
      const timer = setTimeout(done, ms);
      signal.addEventListener("abort", () => (clearTimeout(timer), done()), { once: true });
    });
  }
}

/** Calls `act` when somebody has stopped typing. */
export function calmly(act, ms = 250) {
  let timer;
  return (...values) => {
    clearTimeout(timer);
    timer = setTimeout(() => act(...values), ms);
  };
}

/** Buttons for the parts of a long list; `go` is told where the next part begins. */
export function pager({ total, from, items }, limit, go) {
  if (total <= items.length && !from) return null;
  const button = (title, to, isPossible) => h("button", { type: "button", disabled: !isPossible, onclick: () => go(to) }, title);
  return h("div", { class: "pager" },
    h("span", { class: "quiet" }, `${number(items.length ? from + 1 : 0)}–${number(from + items.length)} of ${number(total)}`),
    button("Previous", Math.max(0, from - limit), from > 0),
    button("Next", from + limit, from + items.length < total));
}

/** Says who did not answer. */
export function silent(brokers) {
  if (!brokers?.length) return null;
  const who = brokers.length === 1 ? `broker ${brokers[0]}` : `brokers ${brokers.join(", ")}`;
  return h("p", { class: "note" }, `No response from ${who}. The results may be incomplete.`);
}

/** What is wrong with partitions, in words; nothing if all is well. */
export function problems(row) {
  return [
    row.offline ? h("span", { class: "badge bad" }, `${number(row.offline)} offline`) : null,
    row.under_min_isr ? h("span", { class: "badge bad" }, `${number(row.under_min_isr)} under min ISR`) : null,
    row.under_replicated ? h("span", { class: "badge warn" }, `${number(row.under_replicated)} under-replicated`) : null,
  ].filter(Boolean).flatMap((badge) => [badge, " "]);
}

/**
 * Returns a test for the user's permissions on a topic, subject or group.
 * @param {{ signal: AbortSignal, isReadOnly: boolean }} page
 * @param {{ topic?: string, subject?: string, group?: string }} resource
 */
export async function permissions({ signal, isReadOnly }, resource) {
  const allowed = await get(["permissions"], resource, signal);
  return (/** @type {string} */ operation) => allowed.includes(operation) && (!isReadOnly || /^(READ|DESCRIBE)/.test(operation));
}
