// The addresses of the views that other views link to. main.js parses them.

import { el } from "./dom.js";
import { decode, exactText } from "./exact.js";

/** @type {(name: string) => HTMLElement} */
export const networkLink = (name) => el("a", { href: `#/network/${encodeURIComponent(name)}` }, name);

/** @type {(id: string) => HTMLAnchorElement} */
export const partitionLink = (id) => el("a", { href: `#/partition/${id.split("/").map(encodeURIComponent).join("/")}` }, exactText(id));

/** @type {(name: string) => HTMLElement} A set such as `ingest`, or a partition such as `ingest/acme`. */
export const setOrPartitionLink = (name) => (name.includes("/") ? partitionLink(name) : networkLink(name));

/** @type {(name: string) => string} */
export const workerAddress = (name) => `#/worker/${encodeURIComponent(name)}`;

/** @type {(name: string, access: import("./access.js").Access) => HTMLElement} Only the name, if the account may not read the worker. */
export const workerLink = (name, access) => (access.reads("workers", name) ? el("a", { href: workerAddress(name) }, name) : el("span", {}, name));

/** @param {string} bytes The key, with a character for each byte. */
export function keyAddress(bytes) {
  const name = decode(bytes);
  return `#/key?${new URLSearchParams(name === null ? { base64: btoa(bytes) } : { name })}`;
}

/** @type {(query: { state?: string, worker?: string }) => string} */
export const partitionsAddress = (query) => `#/partitions?${new URLSearchParams(query)}`;

/** The query of the present address. */
export const readQuery = () => Object.fromEntries(new URLSearchParams(location.hash.match(/\?(.*)/s)?.[1]));

/**
 * Stores filters in the address without reloading the view, so that they can be shared and survive a failover.
 * @param {Record<string, string>} change An empty value removes a filter. Those that it does not name stay.
 */
export function writeQuery(change) {
  const query = { ...readQuery(), ...change };
  const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value)));
  const [path] = location.hash.split("?");
  history.replaceState(null, "", `${path || "#/"}${text && "?"}${text}`);
}

/**
 * A search field whose text is part of the address.
 * @param {string} name Its name in the query.
 * @param {string} label
 * @param {() => void} onChange
 * @returns {HTMLInputElement}
 */
export function queryField(name, label, onChange) {
  const field = el("input", { type: "search", name, value: readQuery()[name], placeholder: label, "aria-label": label });
  field.addEventListener("input", () => {
    writeQuery({ [name]: field.value });
    onChange();
  });
  return field;
}

/**
 * A checkbox whose state is part of the address.
 * @param {string} name Its name in the query.
 * @param {() => void} onChange
 * @returns {HTMLInputElement}
 */
export function queryCheckbox(name, onChange) {
  const box = el("input", { type: "checkbox", name, checked: name in readQuery() });
  box.addEventListener("change", () => {
    writeQuery({ [name]: box.checked ? "yes" : "" });
    onChange();
  });
  return box;
}
