// Reads records of the store. Keys may be binary, so they are handled as strings of bytes.

import { call, callList } from "./api.js";

/** Text as a string of its UTF-8 bytes. */
export const toBytes = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/** A string of bytes as text, with `\xNN` escapes if it is not UTF-8. */
export function toText(bytes) {
  try {
    return new TextDecoder("utf-8", { fatal: true }).decode(Uint8Array.from(bytes, (it) => it.charCodeAt(0)));
  } catch {
    return bytes.replace(/[^ -~]/g, (it) => `\\x${it.charCodeAt(0).toString(16).padStart(2, "0")}`);
  }
}

export const keyBytes = (record) => (record.key === undefined ? atob(record.key_base64) : toBytes(record.key));

export const keyText = (record) => record.key ?? toText(keyBytes(record));

export const valueText = (record) => record.value ?? (record.value_base64 === undefined ? "" : `base64: ${record.value_base64}`);

/** The first key after all that start with a prefix. Empty: there is none. */
export function after(prefix) {
  const stem = prefix.replace(/\xff+$/, "");
  return stem && stem.slice(0, -1) + String.fromCharCode(stem.charCodeAt(stem.length - 1) + 1);
}

/** One page of the records from `start` up to `end`, which are strings of bytes. */
export function readPage(kind, [start, end], options, signal) {
  const selector = { kind, bounds: { start_base64: btoa(start), end_base64: btoa(end) } };
  return call("store/range", { selector, without_count: true, ...options }, signal);
}

/** All records in a scope (see access.js). */
export async function readAll(kind, { name, isPrefix }, signal, options = {}) {
  const selector = { kind, [isPrefix ? "prefix" : "key"]: name };
  return (await callList("store/range", { selector, without_count: true, ...options }, signal)).records;
}
