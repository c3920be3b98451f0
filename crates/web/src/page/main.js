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
import { followStatus } from "./status.js";

/** Path, title, view, and whether an account may see it. */
const VIEWS = [
  ["", "Overview", overview, () => true],
  ["networks", "Networks", networks, (access) => access.readsAny("networks")],
  ["workers", "Workers", workers, (access) => access.readsAny("workers")],
  ["links", "Links", links, (access) => access.readsAll("workers")],
  ["pools", "Pools", pools, (access) => access.readsAny("pools")],
  ["keys", "Keys", keys, (access) => access.readsAny("keys")],
  ["sessions", "Sessions", sessions, (access) => access.readsAll("members")],
  ["locks", "Locks", locks, (access) => lockScopes(access).length > 0],
  ["history", "History", history, (access) => access.readsEverything()],
];
const main = document.getElementById("main");
const firstStatus = followStatus();
let shown = new AbortController();
let isIntroduced = false;

/** `#/network/NAME` selects a network, `#/PATH` a view. */
function route() {
  const [path, name = ""] = location.hash.slice(2).split("/").map(decodeURIComponent);
  if (path !== "network") return VIEWS.find((view) => view[0] === path) ?? VIEWS[0];
  return ["networks", name, (...context) => network(name, ...context), (access) => access.scopes("networks").some((it) => covers(it, { name }))];
}

async function show() {
  shown.abort();
  shown = new AbortController();
  const { signal } = shown;
  closePanel();
  const place = el("section");
  main.replaceChildren(place);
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
addEventListener("hashchange", show);
show();
