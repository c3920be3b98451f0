// The addresses of the views that other views link to. main.js parses them.

import { el } from "./dom.js";

/** @type {(name: string) => HTMLElement} */
export const networkLink = (name) => el("a", { href: `#/network/${encodeURIComponent(name)}` }, name);

/** @type {(id: string) => HTMLAnchorElement} */
export const partitionLink = (id) => el("a", { href: `#/partition/${id.split("/").map(encodeURIComponent).join("/")}` }, id);

/** @type {(query: { state?: string, worker?: string }) => string} */
export const partitionsAddress = (query) => `#/partitions?${new URLSearchParams(query)}`;

/** The query of the present address. */
export const readQuery = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));

/**
 * Stores a query in the address without reloading the view, so that it can be shared and survives a failover.
 * @param {Record<string, string>} query
 */
export function writeQuery(query) {
  const text = String(new URLSearchParams(Object.entries(query).filter(([, value]) => value)));
  const [path] = location.hash.split("?");
  history.replaceState(null, "", text ? `${path}?${text}` : path);
}
