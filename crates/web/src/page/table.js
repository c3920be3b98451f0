// A table that filters, sorts and paginates its rows.

import { el, update } from "./dom.js";

const PAGE = 100;

/**
 * A column has a `name`, a `value` to sort and filter by, and optionally a `cell` to show instead and `isNumber`. `key`
 * identifies a row. With `version`, new and changed rows are highlighted briefly. `hasTools: false` omits the filter.
 */
export class Table {
  #columns;
  #key;
  #version;
  #rows = [];
  #seen = null;
  #sorted = null;
  #page = 0;

  constructor(columns, { key, version = null, empty = "None.", hasTools = true }) {
    this.#columns = columns;
    this.#key = key;
    this.#version = version;
    this.search = el("input", {
      type: "search", placeholder: "Filter", "aria-label": "Filter",
      oninput: () => {
        this.#page = 0;
        this.#show();
      },
    });
    this.count = el("span", { class: "soft", role: "status" });
    this.back = el("button", { onclick: () => this.#turn(-1) }, "Previous");
    this.next = el("button", { onclick: () => this.#turn(1) }, "Next");
    const head = columns.map((column, at) => el("th", { class: column.isNumber && "number", scope: "col" },
      el("button", { onclick: () => this.#sort(at) }, column.name)));
    this.heads = head;
    this.body = el("tbody");
    this.empty = el("p", { class: "soft" }, empty);
    this.element = el("div", {},
      el("div", { class: "tools" }, hasTools ? [this.search, this.count] : null, this.back, this.next),
      el("div", { class: "scroll" }, el("table", {}, el("thead", {}, el("tr", {}, head)), this.body)),
      this.empty);
    this.#show();
    this.empty.hidden = true;
  }

  /** Replaces the rows. */
  update(rows) {
    this.#rows = rows;
    this.#show();
  }

  #turn(by) {
    this.#page += by;
    this.#show();
  }

  #sort(at) {
    const [before, down] = this.#sorted ?? [];
    this.#sorted = [at, before === at && !down];
    this.heads.forEach((head, it) => {
      if (it === at) head.setAttribute("aria-sort", this.#sorted[1] ? "descending" : "ascending");
      else head.removeAttribute("aria-sort");
    });
    this.#show();
  }

  #wanted() {
    const words = this.search.value.toLowerCase().split(/\s+/).filter((word) => word);
    const has = (row) => {
      const text = this.#columns.map((column) => String(column.value(row) ?? "")).join("\n").toLowerCase();
      return words.every((word) => text.includes(word));
    };
    const rows = words.length ? this.#rows.filter(has) : [...this.#rows];
    if (!this.#sorted) return rows;
    const [at, down] = this.#sorted;
    const { value, isNumber } = this.#columns[at];
    const compare = isNumber
      ? (one, other) => value(one) - value(other)
      : (one, other) => String(value(one) ?? "").localeCompare(String(value(other) ?? ""), "en", { numeric: true });
    return rows.sort((one, other) => (down ? -1 : 1) * compare(one, other));
  }

  #show() {
    const rows = this.#wanted();
    const last = Math.max(0, Math.ceil(rows.length / PAGE) - 1);
    this.#page = Math.min(Math.max(this.#page, 0), last);
    const shown = rows.slice(this.#page * PAGE, (this.#page + 1) * PAGE);
    const of = rows.length === this.#rows.length ? "" : ` of ${this.#rows.length}`;
    this.count.textContent = `${rows.length}${of}${last ? `, page ${this.#page + 1} of ${last + 1}` : ""}`;
    this.back.hidden = this.next.hidden = !last;
    this.back.disabled = this.#page === 0;
    this.next.disabled = this.#page === last;
    this.empty.hidden = this.#rows.length > 0;
    const versions = new Map(this.#version ? this.#rows.map((row) => [this.#key(row), this.#version(row)]) : []);
    const isNew = (key) => this.#seen && this.#seen.get(key) !== versions.get(key);
    update(this.body, shown.map((row) => el("tr", { class: isNew(this.#key(row)) && "new" },
      this.#columns.map((column) => el("td", { class: column.isNumber && "number" },
        column.cell ? column.cell(row) : String(column.value(row) ?? ""))))));
    if (this.#rows.length || this.#seen) this.#seen = versions;
  }
}
