// The records of a topic: read, searched, followed, sent.

import * as api from "./api.js";
import { ask, field, filters, h, note, seen } from "./dom.js";
import { bytes, count, number, pretty, time } from "./format.js";
import { calmly, link, repeat, replace } from "./page.js";

const LIMIT = 50;
/** More are not kept on the page. */
const KEPT = 1000;
const FOLLOW_MS = 1000;
const FORMS = { json: "Text or JSON", text: "Raw text", hex: "Hex" };
const OUTCOMES = {
  committed: "Its transaction is committed.",
  aborted: "Its transaction was aborted, so read_committed consumers skip it.",
  pending: "It is beyond the last stable offset, so read_committed consumers cannot read it yet.",
};

export async function show({ signal, query }, topic, content) {
  const wanted = {
    from: query.get("from") ?? "newest",
    at: query.get("at") ?? "",
    partition: query.get("partition") ?? "",
    key: query.get("key") ?? "",
    text: query.get("text") ?? "",
    field: query.get("field") ?? "",
  };
  let form = localStorage.getItem("form") ?? "json";
  let search = new AbortController();
  let following = null;
  let after = null;
  const list = h("div", { "aria-busy": "true" });
  const state = h("p", { class: "quiet", role: "status" });
  const more = h("div", { class: "pager" });
  const records = [];
  const isBack = () => wanted.from === "newest";

  const problems = h("span");
  const problem = (one) => h("span", { class: "bad" }, ` Partition ${one.partition}: ${one.error}`);
  let loadedAt = 0;
  const row = (record, isNew = false) => record_row(topic, record, form, isNew);
  const redraw = () => list.replaceChildren(...(records.length ? records.map((record) => row(record)) : [h("p", { class: "empty" }, "No records.")]));

  /** Asks until there are enough, all was looked at, or somebody wants something else. */
  const load = async (start, isFurther = false) => {
    stop();
    search.abort();
    search = new AbortController();
    signal.addEventListener("abort", () => search.abort(), { once: true });
    const mine = search.signal;
    if (!isFurther) {
      records.length = 0;
      loadedAt = Date.now();
    }
    const goal = records.length + LIMIT;
    const looked = { records: 0, bytes: 0 };
    let answer = null;
    more.replaceChildren();
    list.setAttribute("aria-busy", "true");
    let next = start;
    const filter = { partition: wanted.partition, key: wanted.key, text: wanted.text, field: wanted.field };
    try {
      do {
        answer = await api.get(["topics", topic, "records"], { ...next, ...filter, limit: goal - records.length }, mine);
        // Going back, the first answer knows where newer ones will be.
        if (!isBack() || after === null) after = answer.after;
        records.push(...answer.records);
        looked.records += answer.searched.records;
        looked.bytes += answer.searched.bytes;
        next = isBack() ? { before: answer.before } : { after: answer.after };
        state.replaceChildren(`${count(records.length, "record")}, ${number(looked.records)} scanned (${bytes(looked.bytes)})`, problems);
        problems.replaceChildren(...answer.errors.map(problem));
        if (answer.records.length || !isFurther) redraw();
        if (!answer.is_complete && records.length < goal) {
          more.replaceChildren(h("span", { class: "quiet" }, "Searching…"), h("button", { type: "button", onclick: () => search.abort() }, "Stop"));
        }
      } while (!answer.is_complete && records.length < goal && !mine.aborted);
    } catch (error) {
      if (error.name !== "AbortError") throw error;
      if (signal.aborted || mine !== search.signal) return;
    }
    list.removeAttribute("aria-busy");
    more.replaceChildren(...(answer?.is_complete
      ? [h("span", { class: "quiet" }, isBack() ? "No older records." : "No newer records.")]
      : [h("button", { type: "button", onclick: () => load(next, true) }, isBack() ? "Load older" : "Load newer")]));
  };

  const start = () => {
    if (wanted.from === "oldest") return { oldest: true };
    if (wanted.from === "offset") return { offset: wanted.at || 0 };
    if (wanted.from === "time") return { time: new Date(wanted.at || 0).getTime() || 0 };
    return {};
  };
  const again = (change = {}) => {
    Object.assign(wanted, change);
    replace(["topics", topic], { ...wanted, from: wanted.from === "newest" ? null : wanted.from });
    after = null;
    return load(start());
  };

  const stop = () => {
    following?.abort();
    following = null;
    follow.textContent = "Follow";
    follow.removeAttribute("aria-pressed");
  };
  /** New records appear where the newest are. */
  const begin = async () => {
    if (!isBack()) await again({ from: "newest" });
    from.value = "newest";
    at.parentElement.classList.add("hidden");
    following = new AbortController();
    const mine = following.signal;
    signal.addEventListener("abort", () => following?.abort(), { once: true });
    follow.textContent = "Stop following";
    follow.setAttribute("aria-pressed", "true");
    await repeat(mine, FOLLOW_MS, async () => {
      const filter = { partition: wanted.partition, key: wanted.key, text: wanted.text, field: wanted.field };
      const read = (query) => api.get(["topics", topic, "records"], { ...filter, limit: 200, ...query }, mine);
      const answer = await read(after ? { after } : { time: loadedAt });
      after = answer.after;
      let { errors } = answer;
      // A partition that was offline, or is new, starts at the time of the load.
      const missing = errors.map((one) => one.partition).filter((partition) => !`,${after}`.includes(`,${partition}:`));
      if (missing.length) {
        const found = await read({ time: loadedAt, partition: missing.join(), limit: 1 });
        after = [after, found.before].filter(Boolean).join();
        errors = [...errors.filter((one) => !missing.includes(one.partition)), ...found.errors];
      }
      problems.replaceChildren(...errors.map(problem));
      if (!answer.records.length) return;
      if (!records.length) list.replaceChildren();
      for (const record of answer.records) {
        records.unshift(record);
        list.prepend(row(record, true));
      }
      records.splice(KEPT);
      while (list.children.length > KEPT) list.lastChild.remove();
    }).catch((error) => {
      if (error.name === "AbortError") return;
      stop();
      throw error;
    });
  };

  const follow = h("button", { type: "button", onclick: () => (following ? stop() : begin()) }, "Follow");
  const at = h("input", { value: wanted.at, onchange: (event) => again({ at: event.target.value }) });
  const choose = (kind) => {
    at.type = kind === "time" ? "datetime-local" : "number";
    at.step = kind === "time" ? "any" : "1";
    at.min = kind === "time" ? "" : "0";
    at.parentElement?.classList.toggle("hidden", !["offset", "time"].includes(kind));
  };
  const from = h("select", { onchange: (event) => {
    wanted.at = "";
    at.value = "";
    choose(event.target.value);
    again({ from: event.target.value });
  } }, [["newest", "Latest"], ["oldest", "Earliest"], ["offset", "Offset"], ["time", "Timestamp"]].map(([value, title]) =>
    h("option", { value, selected: value === wanted.from }, title)));
  const text = (title, key, placeholder, kind) => field(title, h("input", {
    type: key === "text" ? "search" : "text", value: wanted[key], placeholder, oninput: calmly((event) => again({ [key]: event.target.value }), 400),
  }), kind);
  content.replaceChildren(
    h("div", { class: "row" }, filters(
      () => [!isBack(), wanted.partition, wanted.key, wanted.text, wanted.field],
      field("Start from", from), field("Position", at),
      text("Partition", "partition", "all", "few"),
      text("Key contains", "key", "any"),
      text("Key, value or headers contain", "text", "any", "grow"),
      text("Field equals", "field", "customer.id=42"),
      field("Format", h("select", { onchange: (event) => {
        form = event.target.value;
        localStorage.setItem("form", form);
        redraw();
      } }, Object.entries(FORMS).map(([value, title]) => h("option", { value, selected: value === form }, title))))),
      follow),
    state,
    h("div", { class: "card" }, h("div", { class: "titles" }, ["Partition : offset, time", "Key", "Value"].map((title) => h("span", null, title))), list),
    more);
  choose(wanted.from);
  if (["offset", "time"].includes(wanted.from)) at.value = wanted.at;
  await load(start());
}

function record_row(topic, record, form, isNew) {
  const open = h("button", { class: "link", type: "button", "aria-label": `Details of offset ${record.offset} in partition ${record.partition}` }, `${record.partition} : ${number(record.offset)}`);
  const element = h("article", { class: ["record", isNew && "new", record.transaction].filter(Boolean).join(" ") },
    h("div", { class: "place" }, h("div", null, open, " · ", size(record)), h("div", { class: "nowrap" }, time(record.timestamp)),
      record.transaction === "aborted" && h("span", { class: "badge bad" }, "aborted"),
      record.transaction === "pending" && h("span", { class: "badge warn" }, "pending")),
    h("p", { class: "part mono" }, part(record.key, form, "no key")),
    h("p", { class: "part mono" }, part(record.value, form, "null")));
  open.addEventListener("click", async () => {
    if (element.classList.contains("open")) return element.replaceWith(record_row(topic, record, form, false));
    const whole = await api.get(["topics", topic, "records", String(record.partition), String(record.offset)]);
    element.classList.add("open");
    element.replaceChildren(element.firstChild, ...details(topic, whole, form));
    open.focus();
  });
  return element;
}

const size = (record) => {
  const headers = record.headers.length + record.more_headers;
  return [bytes((record.key?.bytes ?? 0) + (record.value?.bytes ?? 0)), headers ? `, ${count(headers, "header")}` : ""];
};

function details(topic, record, form) {
  const whole = (title, key) => {
    const content = record[key];
    const save = () => api.download(["topics", topic, "records", String(record.partition), String(record.offset)], { part: key }, `${topic}-${record.partition}-${record.offset}-${key}.bin`);
    const schema = content?.decoded && content.schema_id && [" · ", h("a", { href: link(["schemas", `${topic}-${key}`], { id: content.schema_id }) }, `schema ${content.schema_id}`)];
    return h("section", null,
      h("div", { class: "head" }, h("span", null, h("strong", null, title), schema), content ? h("button", { class: "link", type: "button", onclick: save }, `Download ${bytes(content.bytes)}`) : null),
      h("pre", { class: form === "hex" || (content?.base64 !== undefined && !content.decoded) ? "whole hex" : "whole", tabindex: 0 }, part(content, form, "null", true)));
  };
  return [
    record.is_transactional ? h("p", { class: "quiet" }, `Transactional record from producer ID ${record.producer_id}. ${OUTCOMES[record.transaction]}`) : null,
    whole("Key", "key"), whole("Value", "value"),
    record.headers.length ? h("section", null, h("strong", null, "Headers"),
      h("dl", { class: "headers mono" }, record.headers.map((header) => [h("dt", null, seen(header.name, true)), h("dd", null, part(header.value, form, "null"))]))) : null,
  ].filter(Boolean);
}

/** More is not put into the page; it can be saved. */
const SHOWN = 200000;

/** Key, value or a header's value as somebody wants to see it. */
function part(content, form, none, isWhole = false) {
  if (!content) return h("span", { class: "quiet" }, none);
  if (form !== "hex") {
    if (content.decoded) return part(content.decoded, "json", none, isWhole);
    const reason = content.decode_error && h("span", { class: "warn" }, `${content.decode_error}\n`);
    if (content.integer) return [isWhole && reason, content.integer, h("span", { class: "quiet" }, ` (int${content.bytes * 8})`)];
    if (reason) return [reason, part(content, "hex", none, isWhole)];
  }
  if (content.bytes === 0) return h("span", { class: "quiet" }, "empty");
  const rest = content.is_cut ? h("span", { class: "quiet" }, " …") : null;
  if (form === "hex" || content.base64 !== undefined) return [hex(raw(content), isWhole), rest];
  const text = isWhole && form === "json" && !content.is_cut ? indented(content.text) : content.text;
  const tooLong = text.length > SHOWN ? h("span", { class: "quiet" }, ` … ${bytes(content.bytes)} in total. Download it to see the rest.`) : null;
  return [seen(text.slice(0, SHOWN)), tooLong ?? rest];
}

/** Text that is not JSON, or is too long to show once it is indented, stays as it is. */
function indented(text) {
  try {
    const result = text.length > SHOWN ? text : pretty(text);
    return result.length > SHOWN ? text : result;
  } catch {
    return text;
  }
}

const raw = (content) => (content.base64 === undefined
  ? new TextEncoder().encode(content.text)
  : Uint8Array.from(atob(content.base64), (character) => character.charCodeAt(0)));

const HEX_BYTES = 16384;

/** Bytes as numbers, in the whole view with their places and what can be read of them. */
function hex(all, isWhole) {
  const two = (byte) => byte.toString(16).padStart(2, "0");
  if (!isWhole) return Array.from(all.slice(0, 256), two).join(" ") + (all.length > 256 ? " …" : "");
  const lines = [];
  for (let at = 0; at < Math.min(all.length, HEX_BYTES); at += 16) {
    const line = all.slice(at, at + 16);
    const letters = Array.from(line, (byte) => (byte >= 32 && byte < 127 ? String.fromCharCode(byte) : "·")).join("");
    lines.push(`${at.toString(16).padStart(6, "0")}  ${Array.from(line, two).join(" ").padEnd(48)} ${letters}`);
  }
  if (all.length > HEX_BYTES) lines.push(`… ${bytes(all.length)} in total. Download it to see the rest.`);
  return lines.join("\n");
}

export function send(topic) {
  ask({
    title: `Produce a record to ${topic}`,
    action: "Produce",
    fields: [
      field("Key (leave empty for a null key)", h("input", { name: "key", autocomplete: "off" })),
      field("Value", h("textarea", { name: "value", spellcheck: "false" })),
      h("label", { class: "check" }, h("input", { type: "checkbox", name: "null" }), "Null value (a tombstone, which deletes the key in a compacted topic)"),
      ["key", "value"].map((key) => h("label", { class: "check" }, h("input", { type: "checkbox", name: `encode-${key}` }), `The ${key} is JSON; encode it with the latest schema`)),
      field("Headers (one per line, such as trace=42)", h("textarea", { name: "headers", class: "low", spellcheck: "false" })),
      field("Partition (leave empty to partition by key)", h("input", { name: "partition", type: "number", min: 0 })),
    ],
    act: async (form) => {
      const headers = form.get("headers").split("\n").filter((line) => line.trim()).map((line) => {
        const at = line.indexOf("=");
        return at < 0 ? { name: line, value: null } : { name: line.slice(0, at), value: line.slice(at + 1) };
      });
      const data = (key) => (form.get(`encode-${key}`) ? { json: form.get(key) } : form.get(key));
      const sent = await api.post(["topics", topic, "records"], {
        key: form.get("key") ? data("key") : null,
        value: form.get("null") ? null : data("value"),
        headers,
        partition: form.get("partition") ? Number(form.get("partition")) : null,
      });
      note(`Produced to partition ${sent.partition} at offset ${number(sent.offset)}.`);
      dispatchEvent(new HashChangeEvent("hashchange"));
    },
  });
}
