// Talks to the port that the page comes from, and to nobody else.

import { h } from "./dom.js";
import { logIn, storedToken } from "./login.js";

/** What the server has refused; `status` is HTTP's. */
export class Refused extends Error {
  constructor(status, message) {
    super(message);
    this.status = status;
  }
}

/** A path with a query; both are encoded here. Nothing, false and an empty text are left out; only an id may be empty. */
export function address(path, query = {}) {
  const isGiven = ([name, value]) => value !== null && value !== undefined && value !== false && (value !== "" || name === "id" || name === "group");
  const given = Object.entries(query).filter(isGiven).map(([name, value]) => [name, value === true ? "1" : String(value)]);
  return path.map(encodeURIComponent).join("/") + (given.length ? `?${new URLSearchParams(given)}` : "");
}

const url = (path, query) => `v1/${address(path, query)}`;

async function send(method, where, body, signal) {
  const headers = {};
  const token = storedToken();
  if (token) headers.Authorization = `Bearer ${token}`;
  if (body !== undefined) headers["Content-Type"] = "application/json";
  let answer;
  try {
    answer = await fetch(where, { method, headers, signal, body: body === undefined ? undefined : JSON.stringify(body) });
  } catch (error) {
    if (error.name === "AbortError") throw error;
    throw new Refused(0, "Cannot reach the broker.");
  }
  const needsLogin = answer.status === 401 || (answer.status === 403 && where === url(["session"]));
  if (needsLogin && await logIn()) return send(method, where, body, signal);
  if (!answer.ok) {
    const text = await answer.text();
    let message = text;
    try {
      const parsed = JSON.parse(text);
      message = parsed.error ?? parsed.message ?? text;
    } catch {
      // It is text already.
    }
    throw new Refused(answer.status, message || `The request failed with HTTP status ${answer.status}.`);
  }
  return answer;
}

export const get = async (path, query, signal) => (await send("GET", url(path, query), undefined, signal)).json();
export const post = async (path, body, query) => (await send("POST", url(path, query), body)).json();
export const put = async (path, body) => (await send("PUT", url(path), body)).json();
export const remove = async (path, query) => (await send("DELETE", url(path, query))).json();

/** Saves what is there as a file. */
export async function download(path, query, name) {
  const content = await (await send("GET", url(path, query))).blob();
  const file = URL.createObjectURL(content);
  h("a", { href: file, download: name }).click();
  setTimeout(() => URL.revokeObjectURL(file), 10000);
}
