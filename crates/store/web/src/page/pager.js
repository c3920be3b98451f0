// Pagination of long lists. A list that does not fit on one page always says which part of it is shown.

import { el, number, update } from "./dom.js";

/** The position in a list, and the buttons that turn its pages. It is hidden while the list has one page. */
export class Pager {
  #size;
  #page = 0;
  #position = el("span", { class: "soft" });
  #previous;
  #next;

  /**
   * @param {number} size Items on a page.
   * @param {() => void} onTurn Draws the list again.
   */
  constructor(size, onTurn) {
    this.#size = size;
    const turn = (/** @type {number} */ pages) => {
      this.#page += pages;
      onTurn();
    };
    this.#previous = el("button", { onclick: () => turn(-1) }, "Previous");
    this.#next = el("button", { onclick: () => turn(1) }, "Next");
    this.element = el("div", { class: "tools pager", hidden: true }, this.#position, this.#previous, this.#next);
  }

  rewind() {
    this.#page = 0;
  }

  /**
   * Returns the items of the current page, and updates the buttons.
   * @template T
   * @param {T[]} items
   */
  select(items) {
    const lastPage = Math.max(0, Math.ceil(items.length / this.#size) - 1);
    this.#page = Math.min(this.#page, lastPage);
    const start = this.#page * this.#size;
    const shown = items.slice(start, start + this.#size);

    this.element.hidden = lastPage === 0;
    this.#position.textContent = `${number(start + 1)}–${number(start + shown.length)} of ${number(items.length)} shown`;
    this.#previous.disabled = this.#page === 0;
    this.#next.disabled = this.#page === lastPage;
    return shown;
  }
}

/**
 * A list in pages. Only the items of the current page are rendered.
 * @template T
 */
export class PagedList {
  /** @type {T[]} */
  #items = [];
  #render;
  #list;
  #pager;

  /**
   * @param {(item: T) => HTMLElement} render Returns an `li`.
   * @param {{ id: string, size: number, style: string }} options `style` is the list's class.
   */
  constructor(render, { id, size, style }) {
    this.#render = render;
    this.#list = el("ul", { class: style });
    this.#pager = new Pager(size, () => this.update(this.#items));
    this.element = el("div", { id }, this.#list, this.#pager.element);
  }

  /** @param {T[]} items */
  update(items) {
    this.#items = items;
    update(this.#list, this.#pager.select(items).map(this.#render));
  }
}
