// Routing and the navigation bar.

import { Access, covers } from "./access.js";
import { call, follow, hasToken, retry, signOut } from "./api.js";
import { setPages } from "./contact.js";
import { el } from "./dom.js";
import { keys } from "./keys.js";
import { links } from "./links.js";
import { history, lockScopes, locks, sessions, workers } from "./lists.js";
import { pools } from "./pools.js";
import { network } from "./network.js";
import { networks } from "./networks.js";
import { overview } from "./overview.js";
import { closePanel } from "./panel.js";
import { partition } from "./partition.js";
import { partitions } from "./partitions.js";
import { followStatus } from "./status.js";

/** @typedef {(place: HTMLElement, signal: AbortSignal, access: Access) => Promise<any>} View Fills `place` until `signal` is aborted. */

/** @type {[string, string, View, (access: Access) => boolean][]} Path, title, view, and whether an account may see it. */
const VIEWS = [
  ["", "Overview", overview, () => true],
  ["partitions", "Partitions", partitions, (access) => access.readsAny("networks")],
  ["pools", "Pools", pools, (access) => access.readsAny("pools")],
  ["links", "Links", links, (access) => access.readsAll("workers")],
  ["workers", "Workers", workers, (access) => access.readsAny("workers")],
  ["networks", "Networks", networks, (access) => access.readsAny("networks")],
  ["keys", "Keys", keys, (access) => access.readsAny("keys")],
  ["sessions", "Sessions", sessions, (access) => access.readsAll("members")],
  ["locks", "Locks", locks, (access) => lockScopes(access).length > 0],
  ["history", "History", history, (access) => access.readsEverything()],
];
const main = document.getElementById("main");
const firstStatus = followStatus();
let shown = new AbortController();
let isIntroduced = false;

/** `#/network/NAME` selects a network, `#/partition/ID` a partition, and `#/PATH` a view. A query may follow. */
function route() {
  const [address] = location.hash.slice(2).split("?");
  const [path, name = "", ...rest] = address.split("/").map(decodeURIComponent);
  // The name of a partition may contain slashes.
  const id = `${name}/${rest.join("/")}`;
  const readsNetwork = (access) => access.scopes("networks").some((scope) => covers(scope, { name, isPrefix: false }));
  if (path === "network") return ["networks", name, network.bind(null, name), readsNetwork];
  if (path === "partition") return ["partitions", id, partition.bind(null, id), readsNetwork];
  return VIEWS.find((view) => view[0] === path) ?? VIEWS[0];
}

async function show() {
  shown.abort();
  shown = new AbortController();
  const { signal } = shown;
  closePanel();
  const place = el("section");
  main.replaceChildren(place);
  scrollTo(0, 0);
  try {
    // A local read, which does not wait for an election.
    const access = new Access(await retry(() => call("access/who-am-i", { read: { consistency: "local" } }, signal), signal));
    await firstStatus;
    signal.throwIfAborted();
    const [current, title, view, isAllowed] = route();
    showHeader(access, current);
    if (isAllowed(access)) await view(place, signal, access);
    else place.append(el("h1", {}, title), el("p", { class: "soft" }, "Your account may not read this."));
  } catch (error) {
    if (!signal.aborted) place.prepend(el("p", { class: "bad", role: "alert" }, error.message));
  }
}

function showHeader(access, current) {
  document.getElementById("views").replaceChildren(...VIEWS.filter(([, , , isAllowed]) => isAllowed(access)).map(([path, title]) =>
    el("a", { href: `#/${path}`, "aria-current": path === current ? "page" : null }, title)));
  document.getElementById("account").replaceChildren(`${access.account} `, hasToken() ? el("button", { onclick: signOut }, "Sign out") : "");
  // The UI also works without failover.
  if (!isIntroduced && access.readsAll("members")) findCoordinators().catch(console.warn);
  isIntroduced = true;
}

/** Learns where to fail over to. */
function findCoordinators() {
  const done = new AbortController();
  return follow("cluster/vitals", {}, ({ members }) => {
    setPages(members.map((member) => member.page));
    done.abort();
  }, done.signal);
}

// The link's own target would change the route.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
addEventListener("hashchange", () => {
  show();
  // The link that had the focus is gone, and a screen reader must learn of the new view.
  main.focus({ preventScroll: true });
});
show();
