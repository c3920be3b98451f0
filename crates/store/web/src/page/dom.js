// Creates elements and formats values. Users' text is only ever set as text, never parsed as markup.

const SVG = "http://www.w3.org/2000/svg";

function build(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name.startsWith("on")) element.addEventListener(name.slice(2), value);
    else if (value === true) element.setAttribute(name, "");
    else if (value !== undefined && value !== null && value !== false) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child !== null && child !== undefined));
  return element;
}

/**
 * An element with attributes, listeners (`onclick`) and children, which are elements or texts.
 * @type {(name: string, attributes?: object, ...children: any[]) => any}
 */
export const el = (name, attributes = {}, ...children) =>
  build(document.createElement(name), attributes, children);

/** The same for SVG. */
export const svg = (name, attributes = {}, ...children) =>
  build(document.createElementNS(SVG, name), attributes, children);

/** Returns a function that schedules one run of `work` before the next frame. */
export function soon(work) {
  let waits = false;
  return () => {
    if (waits) return;
    waits = true;
    requestAnimationFrame(() => {
      waits = false;
      work();
    });
  };
}

/** A number with thousands separators. */
export const number = (value) => Number(value).toLocaleString("en-US");

const COMPACT = new Intl.NumberFormat("en-US", { notation: "compact", maximumFractionDigits: 1 });

/** A short number: `0.5`, `812`, `12.3K`. */
export const compact = (value) => COMPACT.format(value < 10 ? value : Math.round(value));

/** A share from 0 to 1 as whole percent. */
export const share = (value) => `${Math.round(100 * value)}%`;

/** A number with its noun: `1 worker`, `2 workers`, `2 processes`. */
export const count = (value, noun) =>
  `${number(value)} ${noun}${value === 1 ? "" : noun.endsWith("s") ? "es" : "s"}`;

/** Parts per million as percent, rounded down as the command line does. */
export const percent = (ppm) => `${(Math.floor(ppm / 1_000) / 10).toFixed(1)}%`;

/** Bytes in the largest unit that fits. */
export function bytes(value) {
  const { amount, unit } = scaleBytes(value);
  return `${amount.toFixed(unit !== "B" && amount < 10 ? 1 : 0)} ${unit}`;
}

/** @param {number} value */
function scaleBytes(value) {
  const units = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  while (value >= 1024 && unit < units.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return { amount: value, unit: units[unit] };
}

/** An object as `name=value` pairs. */
export const pairs = (values) =>
  Object.entries(values ?? {}).map(([name, value]) => `${name}=${value}`).join(" ");

/** @type {(resource: [string, number]) => string} */
function amountText([name, amount]) {
  if (name === "cpu_millis") return `cpu=${amount / 1_000}`;
  if (name !== "memory_bytes") return `${name}=${amount}`;
  const scaled = scaleBytes(amount);
  return `memory=${Number(scaled.amount.toFixed(2))}${scaled.unit}`;
}

/** @type {(resources?: Record<string, number>) => string} As they are typed in a command: `cpu=0.5 memory=8GiB gpu=1`. */
export const amounts = (resources) => Object.entries(resources ?? {}).map(amountText).join(" ");

/** Named units by resource, such as `gpu=[0,1]`. */
export const unitNames = (units) =>
  Object.entries(units ?? {}).map(([resource, names]) => `${resource}=[${names}]`).join(" ");

/** @type {(job?: { user?: string, host?: string, program?: string }) => string} `USER@HOST PROGRAM`, as far as they are known. */
export const jobText = (job) => [[job?.user, job?.host].filter(Boolean).join("@"), job?.program].filter(Boolean).join(" ");

/** @type {(step: { account?: string, label?: string, reason?: string }) => string} Who made a change, and why. */
export const origin = ({ account, label, reason }) => [account, label, reason].filter(Boolean).join(": ");

/** @type {(clause: string) => string} */
export const sentence = (clause) => `${clause.charAt(0).toUpperCase()}${clause.slice(1)}.`;

/** Compares texts so that `w2` comes before `w10`. */
export const naturalOrder = new Intl.Collator("en", { numeric: true }).compare;

/**
 * The time of day, with the date unless it is today.
 * @param {number | string} time Milliseconds since the epoch, or RFC 3339.
 */
export function clock(time) {
  const date = new Date(time);
  const isToday = date.toDateString() === new Date().toDateString();
  return isToday ? date.toLocaleTimeString("en-GB") : date.toLocaleString("sv-SE");
}

/**
 * Replaces those children of an element that differ, so that a refresh keeps the focus and the selection in the others.
 * A child with the attribute `data-patch` has only elements in it, and is updated in the same way.
 * @param {Element} element
 * @param {Element[]} children
 */
export function update(element, children) {
  const present = [...element.children];
  for (const [at, child] of children.entries()) {
    if (at >= present.length) element.append(child);
    else if (child.hasAttribute("data-patch") && child.cloneNode().isEqualNode(present[at].cloneNode())) update(present[at], [...child.children]);
    else if (!child.isEqualNode(present[at])) present[at].replaceWith(child);
  }
  for (const surplus of present.slice(children.length)) surplus.remove();
}

/**
 * A table of names and values. Those without a value are left out.
 * @param {Record<string, any>} values
 */
export function facts(values) {
  const known = Object.entries(values).filter(([, value]) => value);
  return el("dl", { class: "facts" }, known.flatMap(([name, value]) => [el("dt", {}, name), el("dd", {}, value)]));
}

/** @typedef {"good" | "warn" | "bad" | "soft"} Level Health, which is all that colour may show. Also a CSS class. */

/** A status label. */
export const badge = ({ level, label }) => el("span", { class: `badge ${level}` }, label);
