// The recent events. Rare kinds of records are replayed for the whole history, and numerous ones as far as replay.js chooses.

import { networkLink, partitionLink, workerAddress } from "./addresses.js";
import { retry } from "./api.js";
import { Batches, family } from "./batches.js";
import { listNetworks } from "./census.js";
import { hasQuorum, onContact } from "./contact.js";
import { clock, count, el, number, soon, update } from "./dom.js";
import { PagedList } from "./pager.js";
import { showTable } from "./panel.js";
import { WHOLE_HISTORY, chooseStart, readNotices, replay, withinHistory } from "./replay.js";

/** @typedef {import("./batches.js").Notice} Notice */

/** The kinds of records that have events. */
const RARE_KINDS = ["alert", "worker", "set", "network", "member", "setting", "role", "account", "action"];
const NUMEROUS_KINDS = ["partition", "session", "partition_status"];
/** Any other type, also of a later release, has no colour. */
const LEVELS = { worker_lost: "bad", partition_failed: "bad", partition_error: "bad", alert_raised: "warn", session_evicted: "warn",
  leader_elected: "warn" };

export class Events {
  #list = new PagedList(line, { id: "events", size: 12, style: "events" });
  #note = el("div", { class: "tools soft" });
  /** @type {Batches | null} */
  #batches = null;
  /** The revision from which the numerous kinds are replayed. */
  #from = WHOLE_HISTORY;
  /** Aborted when the user asks for the whole history. */
  #recentOnly = new AbortController();
  #show = soon(() => this.#render());
  element = el("div", {}, el("h2", {}, "Recent events"), this.#list.element, this.#note);

  /**
   * Runs until `signal` is aborted.
   * @param {AbortSignal} signal
   */
  async follow(signal) {
    onContact(this.#show, signal);
    this.#show();
    const kinds = [...RARE_KINDS, ...NUMEROUS_KINDS];
    const past = await readNotices(RARE_KINDS, signal);
    const { sets, networks } = await retry(() => listNetworks("", signal), signal);
    const sizes = [...sets.map((set) => set.count), ...networks.map((network) => network.partitions)];
    this.#from = chooseStart(past, sizes.reduce((sum, size) => sum + size, 0));
    await this.#replay(past.notices, kinds, AbortSignal.any([signal, this.#recentOnly.signal]));
    if (signal.aborted) return;

    this.#from = WHOLE_HISTORY;
    await this.#replay([], kinds, signal);
  }

  /**
   * @param {Notice[]} past Shown up to the start of the stream.
   * @param {string[]} kinds
   * @param {AbortSignal} signal
   */
  #replay(past, kinds, signal) {
    this.#batches = new Batches();
    const add = (/** @type {Notice[]} */ notices) => {
      for (const notice of notices) this.#batches.add(notice);
      this.#show();
    };
    add(past.filter((notice) => notice.revision < this.#from));
    return withinHistory(this.#from, (from) => replay(from, { kinds }, (step) => add(step.notices ?? []), signal));
  }

  #render() {
    const text = (/** @type {string} */ content) => el("span", {}, content);
    if (!this.#batches) {
      update(this.#note, [text(hasQuorum() ? "Loading…" : "Events cannot be read without a quorum.")]);
      return;
    }
    const lines = this.#batches.lines();
    this.#list.update(lines);

    if (this.#batches.isCut) {
      update(this.#note, [text("Older events are left out. `quorate events` lists them.")]);
    } else if (this.#from > WHOLE_HISTORY) {
      const button = el("button", { onclick: () => this.#recentOnly.abort() }, "Load the whole history");
      update(this.#note, [text("Earlier events of partitions and sessions are not loaded."), button]);
    } else {
      update(this.#note, lines.length > 0 ? [] : [text("No events in the retained history.")]);
    }
  }
}

/** @param {Notice[]} notices One, or a batch. */
function line(notices) {
  const [first] = notices;
  const isUniform = notices.every((notice) => notice.text === first.text);
  const who = [first.account, first.by, first.reason].filter(Boolean).join(": ");
  const what = notices.length === 1 ? [subject(first)] : batchSubject(notices);
  return el("li", {},
    el("time", { class: "soft", datetime: first.time }, clock(first.time)),
    el("span", { class: `type ${LEVELS[first.type] ?? ""}` }, first.type.replaceAll("_", " ")),
    el("span", { class: "what" }, what, `${isUniform ? "" : `, such as ${first.subject}`}: ${first.text}`, who ? el("span", { class: "soft" }, ` (${who})`) : null));
}

/** @type {(notice: Notice) => boolean} An action on several partitions names their network instead. */
const isAboutPartition = ({ type, subject }) => type.startsWith("partition_") && subject.includes("/");

/** @param {Notice} notice */
function subject(notice) {
  if (isAboutPartition(notice)) return partitionLink(notice.subject);
  return notice.type === "worker_lost" ? el("a", { href: workerAddress(notice.subject) }, notice.subject) : el("strong", {}, notice.subject);
}

/** @param {Notice[]} notices */
function batchSubject(notices) {
  const [first] = notices;
  const onclick = () => showTable(first.type.replaceAll("_", " "), [
    { name: "Time", value: (notice) => notice.time, cell: (notice) => clock(notice.time) },
    { name: "Subject", value: (notice) => notice.subject, cell: subject },
    { name: "Event", value: (notice) => notice.text, isProse: true },
  ], notices);
  const button = (text) => el("button", { title: "List them", onclick }, text);
  if (!isAboutPartition(first)) return [button(`${first.subject} and ${number(notices.length - 1)} more`)];
  return [button(count(notices.length, "partition")), " of ", networkLink(family(first))];
}
