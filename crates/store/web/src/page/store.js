// Reads records of the store. Keys may be binary, so they are handled as strings of bytes.

import { callList } from "./api.js";
import { exactBytes, exactText } from "./exact.js";

/** Text as a string of its UTF-8 bytes. */
export const toBytes = (text) => Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

export const keyBytes = (record) => (record.key === undefined ? atob(record.key_base64) : toBytes(record.key));

/** @type {(record: any) => string} For reading its parts. `exactKey` is for showing it. */
export const keyText = (record) => record.key ?? keyBytes(record);

export const valueText = (record) => record.value ?? (record.value_base64 === undefined ? "" : `base64: ${record.value_base64}`);

/** @type {(record: any) => string} */
export const exactKey = (record) => exactBytes(keyBytes(record));

/** @type {(entry: { value?: string, value_base64?: string }) => string} */
export const exactValue = (entry) => (entry.value_base64 === undefined ? exactText(entry.value ?? "") : exactBytes(atob(entry.value_base64)));

/** All records in a scope (see access.js). */
export async function readAll(kind, { name, isPrefix }, signal, options = {}) {
  const selector = { kind, [isPrefix ? "prefix" : "key"]: name };
  return (await callList("store/range", { selector, without_count: true, ...options }, signal)).records;
}
