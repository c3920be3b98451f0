// The table of connections between partitions, with the workers at their ends.

import { el } from "./dom.js";
import { optionalTable } from "./table.js";

const PATH_LEVELS = { up: "good", connecting: "warn", pending: "soft", unknown: "soft" };

/** @type {(end: { worker: string, address: string } | null) => string} */
const endpoint = (end) => (end ? `${end.worker} (${end.address})` : "");

export const pathTable = () => optionalTable("Connections", [
  { name: "Connection", value: (path) => path.connection },
  { name: "State", value: (path) => path.state, cell: (path) => el("span", { class: PATH_LEVELS[path.state] ?? "bad" }, path.state) },
  { name: "Sender", value: (path) => endpoint(path.sender) },
  { name: "Receiver", value: (path) => endpoint(path.receiver) },
  { name: "Error", value: (path) => path.error, isProse: true, isOptional: true },
], { key: (path) => path.connection, version: (path) => path.state, query: "connections", pageSize: 25 });
