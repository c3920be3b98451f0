// A table that filters, sorts and paginates its rows.

import { queryField } from "./addresses.js";
import { el, naturalOrder, number, update } from "./dom.js";
import { Pager } from "./pager.js";

/**
 * @typedef {object} Column
 * @property {string} name
 * @property {(row: any) => any} value What to sort and filter by.
 * @property {(row: any) => Node | string} [cell] What to show instead of the value.
 * @property {boolean} [isNumber]
 * @property {boolean} [isProse] Only such a column wraps, so that no name or address is split.
 * @property {boolean} [isOptional] The column is hidden while no row has a value.
 *
 * @typedef {object} TableOptions
 * @property {(row: any) => any} [key] Identifies a row. Needed with `version`.
 * @property {(row: any) => any} [version] New rows, and those whose version changes, are highlighted briefly.
 * @property {string} [empty] Shown instead of a table without rows.
 * @property {boolean} [hasTools] Whether the table has a filter.
 * @property {string | null} [query] The name of its filter in the address. Null in the side panel, which has no address.
 * @property {number} [pageSize]
 */

export class Table {
  #columns;
  #key;
  #version;
  #rows = [];
  /** The versions of the rows that were last shown, by key. */
  #seen = null;
  /** @type {{ column: Column, isDescending: boolean } | null} */
  #sorted = null;
  #pager;
  #heads;
  #body = el("tbody");
  #count = el("span", { class: "soft", role: "status" });
  #content;
  #empty;

  /**
   * @param {Column[]} columns
   * @param {TableOptions} options
   */
  constructor(columns, { key, version, empty = "None.", hasTools = true, query = "filter", pageSize = 100 }) {
    this.#columns = columns;
    this.#key = key;
    this.#version = version;
    this.#pager = new Pager(pageSize, () => this.#show());
    this.search = hasTools && query
      ? queryField(query, "Filter", () => this.rewind())
      : el("input", { type: "search", placeholder: "Filter", "aria-label": "Filter", oninput: () => this.rewind() });
    this.#heads = columns.map((column) => el("th", { class: column.isNumber && "number", scope: "col" },
      el("button", { onclick: () => this.#sort(column) }, column.name)));

    const table = el("table", {}, el("thead", {}, el("tr", {}, this.#heads)), this.#body);
    this.#content = el("div", { class: "scroll", hidden: true }, table);
    this.#empty = el("p", { class: "soft", hidden: true }, empty);
    const tools = hasTools ? el("div", { class: "tools" }, this.search, this.#count) : null;
    this.element = el("div", {}, tools, this.#content, this.#pager.element, this.#empty);
  }

  /** @param {object[]} rows Replace the present ones. */
  update(rows) {
    this.#rows = rows;
    this.#show();
  }

  /** Turns to the first page. */
  rewind() {
    this.#pager.rewind();
    this.#show();
  }

  /** @param {Column} column */
  #sort(column) {
    const isDescending = this.#sorted?.column === column && !this.#sorted.isDescending;
    this.#sorted = { column, isDescending };
    for (const head of this.#heads) head.removeAttribute("aria-sort");
    this.#heads[this.#columns.indexOf(column)].setAttribute("aria-sort", isDescending ? "descending" : "ascending");
    this.#show();
  }

  #wanted() {
    const rows = this.#rows.filter(matcher(this.#columns, this.search.value));
    if (!this.#sorted) return rows;

    const { value, isNumber } = this.#sorted.column;
    const direction = this.#sorted.isDescending ? -1 : 1;
    const compare = isNumber
      ? (one, other) => value(one) - value(other)
      : (one, other) => naturalOrder(String(value(one) ?? ""), String(value(other) ?? ""));
    return rows.sort((one, other) => direction * compare(one, other));
  }

  #show() {
    const rows = this.#wanted();
    const total = number(this.#rows.length);
    this.#count.textContent = rows.length === this.#rows.length ? `${total} in all` : `${number(rows.length)} of ${total} match`;
    this.#content.hidden = this.#rows.length === 0;
    this.#empty.hidden = this.#rows.length > 0;

    const columns = this.#columns.filter((column) => !column.isOptional || rows.some(column.value));
    for (const [at, head] of this.#heads.entries()) head.hidden = !columns.includes(this.#columns[at]);

    const versions = new Map(this.#version ? this.#rows.map((row) => [this.#key(row), this.#version(row)]) : []);
    const isNew = (row) => this.#seen?.size > 0 && this.#seen.get(this.#key(row)) !== versions.get(this.#key(row));
    const line = (row) => el("tr", { class: isNew(row) && "new" }, columns.map((column) => cell(column, row)));
    update(this.#body, this.#pager.select(rows).map(line));
    this.#seen = versions;
  }
}

/**
 * Returns a test of whether a row's columns contain every word of a text.
 * @param {Column[]} columns
 * @param {string} text
 * @returns {(row: any) => boolean}
 */
export function matcher(columns, text) {
  const words = text.toLowerCase().match(/\S+/g);
  if (!words) return () => true;
  return (row) => {
    const values = columns.map((column) => column.value(row) ?? "");
    const content = values.join("\n").toLowerCase();
    return words.every((word) => content.includes(word));
  };
}

/**
 * A table of fixed rows, without a filter.
 * @param {Column[]} columns
 * @param {object[]} rows
 */
export function fixedTable(columns, rows) {
  const table = new Table(columns, { hasTools: false, pageSize: 8 });
  table.update(rows);
  return table.element;
}

/**
 * A table under a heading. Both are hidden while it has no rows.
 * @param {string} title Also gives the element its id.
 * @param {Column[]} columns
 * @param {TableOptions} options
 */
export function optionalTable(title, columns, options) {
  const table = new Table(columns, options);
  const element = el("div", { id: title.toLowerCase().replaceAll(" ", "-"), hidden: true }, el("h2", {}, title), table.element);
  const update = (/** @type {object[]} */ rows) => {
    element.hidden = rows.length === 0;
    table.update(rows);
  };
  return { element, update };
}

/**
 * @param {Column} column
 * @param {object} row
 */
function cell(column, row) {
  const content = column.cell ? column.cell(row) : String(column.value(row) ?? "");
  return el("td", { class: column.isNumber && "number" }, column.isProse ? prose(content) : content);
}

/**
 * The content of a cell that wraps between words.
 * @param {Node | string} content
 */
export const prose = (content) => el("div", { class: "prose" }, content);
