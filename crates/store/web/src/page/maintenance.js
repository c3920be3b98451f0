// Maintenance mode, which explains why a worker gets no partitions.

import { poll } from "./api.js";
import { el } from "./dom.js";
import { MAINTENANCE } from "./health.js";
import { readAll } from "./store.js";

/** @param {AbortSignal} signal */
export async function isInMaintenance(signal) {
  const [setting] = await readAll("setting", { name: "maintenance", isPrefix: false }, signal);
  return Number(setting?.value) === 1;
}

/**
 * Appends a notice that is visible while maintenance is on, and keeps it current.
 * @param {HTMLElement} place
 * @param {AbortSignal} signal
 * @param {import("./access.js").Access} access
 */
export async function showMaintenance(place, signal, access) {
  if (!access.reads("settings", "maintenance")) return;
  const line = el("li", { class: MAINTENANCE.level }, el("strong", {}, MAINTENANCE.title), " ", el("span", {}, MAINTENANCE.detail));
  const notice = el("ul", { id: "maintenance", class: "findings", hidden: true }, line);
  place.append(notice);
  await poll(async () => {
    notice.hidden = !(await isInMaintenance(signal));
  }, signal);
}
