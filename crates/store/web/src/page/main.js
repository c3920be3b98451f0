// Routing and the navigation bar.

import { Access } from "./access.js";
import { reportStopped, setPages } from "./contact.js";
import { el } from "./dom.js";
import { history } from "./history.js";
import { key } from "./key.js";
import { keys } from "./keys.js";
import { links } from "./links.js";
import { network } from "./network.js";
import { networks } from "./networks.js";
import { overview } from "./overview.js";
import { closePanel } from "./panel.js";
import { partition } from "./partition.js";
import { partitions } from "./partitions.js";
import { pools } from "./pools.js";
import { locks, sessions } from "./sessions.js";
import { readToken, signOut } from "./sign-in.js";
import { followStatus } from "./status.js";
import { followVitals } from "./streams.js";
import { worker } from "./worker.js";
import { workers } from "./workers.js";

/** @typedef {(place: HTMLElement, signal: AbortSignal, access: Access) => Promise<any>} View Fills `place` until `signal` is aborted. */

/** @typedef {[string, string, View, (access: Access) => boolean]} Route Path, title, view, and whether an account may see it. */

/** @type {Route[]} */
const VIEWS = [
  ["", "Overview", overview, () => true],
  ["partitions", "Partitions", partitions, (access) => access.readsAny("networks")],
  ["pools", "Pools", pools, (access) => access.readsAny("pools")],
  ["links", "Links", links, (access) => access.readsAll("workers")],
  ["workers", "Workers", workers, (access) => access.readsAny("workers")],
  ["networks", "Networks", networks, (access) => access.readsAny("networks")],
  ["keys", "Keys", keys, (access) => access.readsAny("keys")],
  ["sessions", "Sessions", sessions, () => true],
  ["locks", "Locks", locks, (access) => access.readsAny("keys")],
  ["history", "History", history, (access) => access.readsAny("keys") || access.readsAny("pools")],
];
const main = document.getElementById("main");
const navigation = document.getElementById("views");
const account = document.getElementById("account");
let shown = new AbortController();
/** @type {Access | null} Null until the coordinator has responded. */
let access = null;

/**
 * `#/network/NAME`, `#/partition/ID`, `#/worker/NAME` and `#/key` select one thing, and `#/PATH` a view. A query may follow.
 * @returns {Route}
 */
function route() {
  const [address] = location.hash.slice(2).split("?");
  const [path, name = "", ...rest] = address.split("/").map(decodeURIComponent);
  // The name of a partition may contain slashes.
  const id = `${name}/${rest.join("/")}`;
  if (path === "network") return ["networks", name, network.bind(null, name), (access) => access.reads("networks", name)];
  if (path === "partition") return ["partitions", id, partition.bind(null, id), (access) => access.reads("networks", name)];
  if (path === "worker") return ["workers", name, worker.bind(null, name), (access) => access.reads("workers", name)];
  if (path === "key") return ["keys", "Key", key, (access) => access.readsAny("keys")];
  return VIEWS.find((view) => view[0] === path) ?? VIEWS[0];
}

async function show() {
  if (!access) return;
  shown.abort();
  shown = new AbortController();
  const { signal } = shown;
  closePanel();
  const place = el("section");
  main.replaceChildren(place);
  scrollTo(0, 0);
  try {
    const [current, title, view, isAllowed] = route();
    showHeader(current);
    if (isAllowed(access)) await view(place, signal, access);
    else place.append(el("h1", {}, title), el("p", { class: "soft" }, "Your account may not read this."));
  } catch (error) {
    reportStopped(error, signal);
  }
}

/** @param {string} current The path of the view. */
function showHeader(current) {
  navigation.replaceChildren(...VIEWS.filter(([, , , isAllowed]) => isAllowed(access)).map(([path, title]) =>
    el("a", { href: `#/${path}`, "aria-current": path === current ? "page" : null }, title)));
  account.replaceChildren(`${access.account} `, readToken() ? el("button", { onclick: signOut }, "Sign out") : "");
}

/** Learns where to fail over to. */
function findCoordinators() {
  const done = new AbortController();
  return followVitals((members) => {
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
followStatus((identity) => {
  access = new Access(identity);
  show();
  // The UI also works without failover.
  if (access.readsAll("members")) findCoordinators().catch(console.warn);
});
