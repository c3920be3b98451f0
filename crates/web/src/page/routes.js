// The tables of a network's routes and paths.

import { el } from "./dom.js";
import { Table } from "./table.js";

const LEVELS = { serving: "good", up: "good", loading: "warn", releasing: "warn", connecting: "warn", pending: "soft" };

const STATE = { name: "State", value: (row) => row.state, cell: (row) => el("span", { class: LEVELS[row.state] ?? "bad" }, row.state) };
const ERROR = { name: "Error", value: (row) => row.error, isProse: true, isOptional: true };

const endpoint = (end) => (end ? `${end.worker} (${end.address})` : "");
const { compare } = new Intl.Collator("en", { numeric: true });

/** A table under a heading, hidden while it has no rows. `id` is the field that identifies a row. */
function section(title, id, columns) {
  const table = new Table(columns, { key: (row) => row[id], version: (row) => row.state, empty: "" });
  const element = el("div", { id: title.toLowerCase(), hidden: true }, el("h2", {}, title), table.element);
  const update = (rows) => {
    element.hidden = !rows.length;
    table.update(rows.toSorted((one, other) => compare(one[id], other[id])));
  };
  return { element, update };
}

export const routeTable = () => section("Routes", "partition", [
  { name: "Partition", value: (row) => row.partition },
  STATE,
  { name: "Worker", value: (row) => row.owner?.worker ?? "" },
  { name: "Address", value: (row) => row.owner?.address ?? "" },
  { name: "Epoch", value: (row) => row.epoch ?? "" },
  { name: "Keys still in", value: (row) => (row.served_by === row.partition ? "" : row.served_by) },
  { name: "Moving to", value: (row) => row.moving_to ?? "" },
  ERROR,
]);

export const pathTable = () => section("Paths", "connection", [
  { name: "Connection", value: (row) => row.connection },
  STATE,
  { name: "Sender", value: (row) => endpoint(row.sender) },
  { name: "Receiver", value: (row) => endpoint(row.receiver) },
  ERROR,
]);
