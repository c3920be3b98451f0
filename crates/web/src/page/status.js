// Asks the coordinator whether it has a quorum, and marks the whole page while its data is stale.

import { callCoordinator, poll } from "./api.js";
import { failOver, onContact, otherPages, setCoordinator, staleness } from "./contact.js";
import { clock, el, update } from "./dom.js";

const state = document.getElementById("state");
const banner = document.getElementById("stale");

/**
 * Keeps the status current for as long as the page is open.
 * @returns {Promise<void>} Resolves after the first response, which decides how the views must read.
 */
export function followStatus() {
  onContact(showStaleness);
  return new Promise((resolve, reject) => {
    const check = async () => {
      await readStatus();
      resolve();
      await failOver();
    };
    poll(check, new AbortController().signal).catch(reject);
  });
}

async function readStatus() {
  const status = await callCoordinator("cluster/status");
  const { stall } = await callCoordinator("cluster/replication");
  setCoordinator({ id: status.member_id, revision: status.revision, hasLeader: status.leader_id > 0, stall });

  document.getElementById("cluster").textContent = status.cluster_name;
  document.title = `${status.cluster_name} – Quorate`;
  state.title = `member ${status.member_id}`;
}

function showStaleness() {
  const stale = staleness();
  document.body.classList.toggle("stale", stale !== null);
  update(state, [el("span", {}, stale?.title ?? "live")]);
  update(banner, stale ? [describe(stale)] : []);
}

/** @param {import("./contact.js").Staleness} stale */
function describe({ title, cause, sinceMs }) {
  const links = otherPages().flatMap((page) => [" ", el("a", { href: page }, new URL(page).host)]);
  return el("p", {}, el("strong", {}, `${title}. This is the last known state.`),
    ` ${cause} This page noticed it at ${clock(sinceMs)}.`, links.length > 0 ? [" Other coordinators:", ...links] : null);
}
