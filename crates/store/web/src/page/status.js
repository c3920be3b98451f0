// Asks the coordinator whether it has a quorum and who the user is, and marks the whole page while its data is stale.

import { callCoordinator, poll } from "./api.js";
import { failOver, onContact, otherPages, report, reportStopped, setCoordinator, staleness } from "./contact.js";
import { clock, el, update } from "./dom.js";

/** A frozen coordinator causes no error until a call times out, so the page stops being live when its status is this late. */
const OVERDUE_MS = 3_000;
const OVERDUE = { title: "No response", message: "The coordinator is frozen or overloaded, or the network drops packets.", isReachable: true };

const state = document.getElementById("state");
const banner = document.getElementById("stale");

/**
 * Keeps the status current for as long as the page is open.
 * @param {(identity: import("./access.js").Identity) => void} onIdentity Called after the first response, which decides how the
 *   views must read, and whenever the account or its permissions have changed.
 */
export function followStatus(onIdentity) {
  onContact(showStaleness);
  const { signal } = new AbortController();
  let known = "";
  const check = async () => {
    // A local read, which does not wait for an election.
    const whoAmI = callCoordinator("access/who-am-i", { read: { consistency: "local" } });
    const [{ account, unlimited, permissions }] = await staleIfOverdue(Promise.all([whoAmI, readStatus()]));
    const identity = { account, unlimited, permissions };
    if (JSON.stringify(identity) !== known) onIdentity(identity);
    known = JSON.stringify(identity);
    await failOver();
  };
  poll(check, signal).catch((error) => reportStopped(error, signal));
}

/**
 * @template T
 * @param {Promise<T>} response
 */
function staleIfOverdue(response) {
  const timer = setTimeout(() => report(response, OVERDUE), OVERDUE_MS);
  return response.finally(() => {
    clearTimeout(timer);
    report(response);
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
