// What workers record in a network's keys about failures: problems, and the dead-letter queue.

import { prefixScope } from "./access.js";
import { readQuery, writeQuery } from "./addresses.js";
import { bytes, clock, count, el } from "./dom.js";
import { expandable } from "./panel.js";
import { keyText, readAll, valueText } from "./store.js";
import { Table } from "./table.js";

/** How many dead letters are loaded at first, and with each click. */
const PAGE = 10;

/** The `problems`, `deadLetters`, `discarded`, `lag` and `orders` that `diagnose` takes, and the `letters` without content, newest first. */
export async function readFailures(network, signal) {
  const read = async (area, options) => {
    const prefix = `networks/${network}/${area}/`;
    const records = await readAll("entry", prefixScope(prefix), signal, options);
    return records.map((record) => ({ ...record, path: keyText(record).slice(prefix.length).split("/") }));
  };
  const [problems, letters, overflow, lag, orders] = await Promise.all([
    read("problems"), read("failed", { keys_only: true }), read("overflow"), read("status/lag"), read("suspend", { keys_only: true }),
  ]);
  return {
    lag: lag.map((it) => valueText(it).split(" ")).map(([amount, unit]) => ({ amount: Number(amount) || 0, unit })),
    orders: orders.map((it) => it.path[0]),
    problems: problems.map((it) => ({ kind: it.path[0], process: it.path[1] ?? "", cause: valueText(it) })),
    deadLetters: new Map([...Map.groupBy(letters, (it) => it.path[0])].map(([process, own]) => [process, own.length])),
    discarded: new Map(overflow.map((it) => [it.path[0], Number(it.value) || 0])),
    letters: letters.filter((it) => it.key).sort((one, other) => other.modified - one.modified),
  };
}

/** The newest dead letters of a network. Each may be large, so its content is read only once. */
export class DeadLetters {
  #letters = [];
  #contents = new Map();
  #limit = PAGE;
  /** The process whose letters are shown. Empty: all. */
  #chosen = readQuery().process ?? "";
  #signal;

  constructor(network, signal) {
    this.#signal = signal;
    this.table = new Table([
      { name: "Failed at", value: (row) => row.at_ms, cell: (row) => (row.at_ms ? clock(row.at_ms) : "") },
      { name: "Process", value: (row) => row.process },
      { name: "Reason", value: (row) => row.why, cell: (row) => expandable("Reason", row.why), isProse: true },
      { name: "Key", value: (row) => row.key, cell: (row) => expandable("Key", row.key) },
      { name: "Message", value: (row) => row.data, cell: (row) => el("code", {}, expandable("Message", row.data)), isProse: true },
    ], { hasTools: false });
    this.total = el("span");
    this.process = el("select", { "aria-label": "Process", onchange: () => this.#choose(this.process.value) });
    this.more = el("button", { onclick: () => this.#refresh(PAGE) }, "Show more");
    this.element = el("div", { id: "dead-letters", hidden: true }, el("h2", {}, "Dead letters"),
      el("div", { class: "tools" }, this.process, this.total, this.more,
        el("span", { class: "soft" }, "To resend them: ", el("code", {}, `quorate network failed ${network} --retry`))),
      this.table.element);
  }

  /** Takes the result of `readFailures`. */
  async update({ letters, deadLetters }) {
    this.#letters = letters;
    const names = [...new Set(["", ...deadLetters.keys(), this.#chosen])];
    if (names.join("/") !== [...this.process.options].map((it) => it.value).join("/")) {
      this.process.replaceChildren(...names.map((name) => el("option", { value: name, selected: name === this.#chosen }, name || "All processes")));
    }
    await this.#show();
  }

  /** @param {string} process */
  #choose(process) {
    this.#chosen = process;
    writeQuery({ process });
    this.#refresh();
  }

  #refresh(more = 0) {
    this.#limit += more;
    // The next poll repeats it, and reports the error.
    this.#show().catch(() => {});
  }

  async #show() {
    const wanted = this.#letters.filter((it) => !this.#chosen || it.path[0] === this.#chosen);
    const contents = new Map();
    for (const { key, modified, path } of wanted.slice(0, this.#limit)) {
      const id = `${modified} ${key}`;
      const known = this.#contents.get(id);
      const [record] = known ? [] : await readAll("entry", { name: key, isPrefix: false }, this.#signal);
      if (known || record) contents.set(id, known ?? { id, process: path[0], ...parse(valueText(record)) });
    }
    this.#contents = contents;
    this.element.hidden = !this.#letters.length;
    this.more.hidden = wanted.length <= this.#limit;
    this.total.textContent = `${this.more.hidden ? "" : `The newest ${contents.size} of `}${count(wanted.length, "message")}`;
    this.table.update([...contents.values()]);
  }
}

/** The format is that of `worker/src/failed/format.rs`. */
function parse(stored) {
  const text = (value) => (typeof value === "string" ? value : `base64: ${value.base64}`);
  try {
    const { why, at_ms, key, data, bytes: size, excerpt } = JSON.parse(stored);
    if (data === undefined) return { why: text(why), at_ms, key: "", data: `(${bytes(size)}, too large to show here)` };
    return { why: text(why), at_ms, key: text(key), data: `${text(data)}${excerpt ? "… (truncated)" : ""}` };
  } catch {
    return { why: "This entry is not a valid dead letter.", at_ms: 0, key: "", data: stored };
  }
}
