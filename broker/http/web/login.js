// The login dialog. This tab keeps a token, never a password.

import { field, h } from "./dom.js";

const TOKEN = "token";

export const storedToken = () => sessionStorage.getItem(TOKEN);

export async function logOut() {
  await fetch("v1/session", { method: "DELETE", headers: { Authorization: `Bearer ${storedToken()}` } }).catch(() => null);
  sessionStorage.removeItem(TOKEN);
  location.hash = "";
  location.reload();
}

/** @type {Promise<boolean> | null} */
let pending = null;

/** Shows one dialog for all requests that need it. Resolves to false if there is no way to log in. */
export function logIn() {
  pending ??= prompt().finally(() => (pending = null));
  return pending;
}

/** @param {FormData} form */
async function tokenFor(form) {
  const token = String(form.get("token") ?? "").trim();
  const basic = btoa(String.fromCharCode(...new TextEncoder().encode(`${form.get("user")}:${form.get("password")}`)));
  const response = await fetch("v1/session", { method: token ? "GET" : "POST", headers: { Authorization: token ? `Bearer ${token}` : `Basic ${basic}` } });
  if (response.status === 401) throw new Error(token ? "Invalid token." : "Invalid user name or password.");
  const body = await response.json();
  if (!response.ok) throw new Error(body.error);
  return token || String(body.token);
}

async function prompt() {
  /** @type {{ password: boolean, token: boolean, needs_tls: boolean }} */
  const methods = await (await fetch("v1/login")).json();
  const tlsHint = "To log in as a user, open the console with https://.";
  if (methods.needs_tls && !methods.token) throw new Error(tlsHint);
  if (!methods.password && !methods.token) return false;
  const wasLoggedIn = Boolean(storedToken());
  const problem = h("p", { class: wasLoggedIn ? "note bad" : "hidden", role: "alert" }, "Your session has ended.");
  const form = h("form", { method: "dialog" },
    h("h2", null, "Log in"), problem,
    methods.needs_tls && h("p", { class: "quiet" }, tlsHint),
    methods.password && [
      field("User name", h("input", { name: "user", autocomplete: "username", autocapitalize: "none", required: !methods.token })),
      field("Password", h("input", { name: "password", type: "password", autocomplete: "current-password" })),
    ],
    methods.token && field(`${methods.password ? "Or an admin" : "Admin"} token or OAuth token`,
      h("input", { name: "token", type: "password", autocomplete: "off", required: !methods.password })),
    h("div", { class: "row end" }, h("button", { class: "main" }, "Log in")));
  const dialog = h("dialog", { class: "narrow", oncancel: (/** @type {Event} */ event) => event.preventDefault() }, form);
  form.addEventListener("submit", async (/** @type {Event} */ event) => {
    event.preventDefault();
    try {
      sessionStorage.setItem(TOKEN, await tokenFor(new FormData(form)));
      // The page may belong to another user.
      if (wasLoggedIn) location.reload();
      else dialog.close();
    } catch (error) {
      problem.className = "note bad";
      problem.textContent = error instanceof Error ? error.message : String(error);
    }
  });
  document.body.append(dialog);
  dialog.showModal();
  await new Promise((resolve) => dialog.addEventListener("close", resolve));
  dialog.remove();
  return true;
}
