// The token, and the prompt for it. Each account gets a newly loaded page, so nothing that another account has read remains.

import { el } from "./dom.js";

/** Includes the path: one origin may serve several clusters. */
const TOKEN = `quorate-token ${new URL("../v1/", import.meta.url).pathname}`;
/** The parts of the page that show an account's data, or call it live. */
const SIGNED_IN = "main, #panel, #views, #account, #state, #stale";

export const readToken = () => sessionStorage.getItem(TOKEN);

export function signOut() {
  sessionStorage.removeItem(TOKEN);
  location.reload();
}

/**
 * Empties the page, and asks for a token.
 * @param {string} [why] Why the present token was refused.
 * @returns {Promise<never>}
 */
export function askForToken(why = "") {
  if (!document.querySelector("dialog")) {
    for (const part of document.querySelectorAll(SIGNED_IN)) part.remove();
    document.body.appendChild(prompt(why)).showModal();
  }
  return new Promise(() => {});
}

/**
 * @param {string} why
 * @returns {HTMLDialogElement}
 */
function prompt(why) {
  const field = el("input", { type: "password", autocomplete: "off", required: true, pattern: "\\s*[!-~]+\\s*", "aria-label": "Token" });
  const onsubmit = (/** @type {Event} */ event) => {
    event.preventDefault();
    sessionStorage.setItem(TOKEN, field.value.trim());
    location.reload();
  };
  return el("dialog", { onclose: () => location.reload() }, el("form", { onsubmit },
    el("h1", {}, "Sign in"),
    readToken() ? el("p", { class: "bad" }, why) : null,
    el("p", {}, "Enter a token. ", el("code", {}, "quorate account token NAME"), " creates one. It is kept until you close this tab."),
    el("p", {}, field),
    el("button", {}, "Sign in")));
}
