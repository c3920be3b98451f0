// Groups notices into batches, so that the failover of thousands of partitions is one line among the events. Pure.

/**
 * @typedef {object} Notice An event, as `quorate events` lists it. Later releases add types.
 * @property {number} revision
 * @property {string} time
 * @property {string} type
 * @property {string} subject
 * @property {string} text
 * @property {string} [account]
 * @property {string} by
 * @property {string} reason
 */

/** A batch has the notices of one type until they pause, or until it has lasted too long to be shown with one time. */
const PAUSE_MS = 2_000;
const BATCH_MS = 30_000;
/** Fewer notices are listed one by one. */
const BATCH_MIN = 4;
/** The oldest batches beyond this number are dropped, so that an open page does not grow. */
const BATCHES_MAX = 500;

export class Batches {
  /** @type {{ topic: string, notices: Notice[], subjects: Set<string> }[]} Oldest first. */
  #batches = [];
  /** Whether old batches were dropped. */
  isCut = false;

  /** @param {Notice} notice No older than those before. */
  add(notice) {
    const topic = `${notice.type} ${family(notice)}`;
    // The events of one subject stay in order, so that its last line is true.
    let batch = this.#batches.findLast((earlier) => earlier.topic === topic || earlier.subjects.has(notice.subject));
    if (!batch || batch.subjects.has(notice.subject) || !continues(batch.notices, notice)) {
      batch = { topic, notices: [], subjects: new Set() };
      this.#batches.push(batch);
    }
    batch.notices.push(notice);
    batch.subjects.add(notice.subject);

    if (this.#batches.length > BATCHES_MAX) {
      this.#batches.shift();
      this.isCut = true;
    }
  }

  /** @returns {Notice[][]} The notices of each line, the newest line first. */
  lines() {
    const lines = this.#batches.flatMap(({ notices }) => (notices.length < BATCH_MIN ? notices.map((notice) => [notice]) : [notices]));
    return lines.sort((one, other) => one[0].revision - other[0].revision).reverse();
  }
}

/** @type {(notices: Notice[], next: Notice) => boolean} */
function continues(notices, next) {
  const msAfter = (/** @type {Notice} */ earlier) => Date.parse(next.time) - Date.parse(earlier.time);
  return msAfter(notices.at(-1)) <= PAUSE_MS && msAfter(notices[0]) <= BATCH_MS;
}

/** @type {(notice: Notice) => string} The network of a partition, or the check of an alert. Empty for other subjects. */
export const family = ({ subject }) => (subject.includes("/") ? subject.split("/")[0] : "");
