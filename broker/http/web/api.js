// Talks to the port that the page comes from, and to nobody else.

import { h } from "./dom.js";

const TOKEN = "token";

/** What the server has refused; `status` is HTTP's. */
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** A path with a query; both are encoded here. Nothing, false and an empty text are left out; only an id may be empty. */
export function address(path, query = {}) {
  const isGiven = ([name, value]) => value !== null && value !== undefined && value !== false && (value !== "" || name === "id");
  const given = Object.entries(query).filter(isGiven).map(([name, value]) => [name, value === true ? "1" : String(value)]);
  return path.map(encodeURIComponent).join("/") + (given.length ? `?${new URLSearchParams(given)}` : "");
}

const url = (path, query) => `v1/${address(path, query)}`;

async function send(method, where, body, signal) {
  const headers = {};
  const token = sessionStorage.getItem(TOKEN);
  if (token) headers.Authorization = `Bearer ${token}`;
  if (body !== undefined) headers["Content-Type"] = "application/json";
  let answer;
  try {
    answer = await fetch(where, { method, headers, signal, body: body === undefined ? undefined : JSON.stringify(body) });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Refused(0, "Cannot reach the broker.");
  }
  if (answer.status === 401) {
    await login(Boolean(token));
    return send(method, where, body, signal);
  }
  if (!answer.ok) {
    const text = await answer.text();
    let message = text;
    try {
      message = JSON.parse(text).error ?? text;
    } catch {
      // It is text already.
    }
    throw new Refused(answer.status, message || `The request failed with HTTP status ${answer.status}.`);
  }
  return answer;
}

export const get = async (path, query, signal) => (await send("GET", url(path, query), undefined, signal)).json();
export const post = async (path, body, query) => (await send("POST", url(path, query), body)).json();
export const remove = async (path, query) => (await send("DELETE", url(path, query))).json();

/** Saves what is there as a file. */
export async function download(path, query, name) {
  const content = await (await send("GET", url(path, query))).blob();
  const file = URL.createObjectURL(content);
  h("a", { href: file, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(file), 10000);
}

let asking = null;

/** Asks for the token, once for all that need it. It stays in this tab. */
function login(isWrong) {
  asking ??= new Promise((done) => {
    const token = h("input", { type: "password", autocomplete: "off", required: true, name: "token" });
    const dialog = h("dialog", { oncancel: (event) => event.preventDefault() },
      h("form", { method: "dialog", onsubmit: () => sessionStorage.setItem(TOKEN, token.value.trim()) },
        h("h2", null, "Admin token"),
        isWrong ? h("p", { class: "note bad" }, "Invalid token.") : null,
        h("label", null, "Enter the token from admin_token_file. It is stored until you close this tab.", token),
        h("div", { class: "row end" }, h("button", { class: "main" }, "Log in"))));
    dialog.addEventListener("close", () => {
      dialog.remove();
      asking = null;
      done();
    });
    document.body.append(dialog);
    dialog.showModal();
  });
  return asking;
}
