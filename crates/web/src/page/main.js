// Routing, the navigation bar, and the connection status.

import { Access, covers } from "./access.js";
import { call, follow, hasToken, onContact, otherPages, retry, setPages, signOut } from "./api.js";
import { el, update } from "./dom.js";
import { keys } from "./keys.js";
import { links } from "./links.js";
import { history, lockScopes, locks, sessions, workers } from "./lists.js";
import { pools } from "./pools.js";
import { network } from "./network.js";
import { networks } from "./networks.js";
import { overview } from "./overview.js";
import { closePanel } from "./panel.js";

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
const state = document.getElementById("state");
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
    // A local read, which also works without a quorum.
    const access = new Access(await retry(() => call("access/who-am-i", { read: { consistency: "local" } }, signal), signal));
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
  // Neither is essential, and the view reports a lost connection.
  if (!isIntroduced) Promise.allSettled([showCluster(), access.readsAll("members") && findCoordinators()]);
  isIntroduced = true;
}

async function showCluster() {
  const { cluster_name: name, member_id: id } = await call("cluster/status");
  document.getElementById("cluster").textContent = name;
  document.title = `${name} – Quorate`;
  state.title = `member ${id}`;
}

/** Learns where to fail over to. */
function findCoordinators() {
  const done = new AbortController();
  return follow("cluster/vitals", {}, ({ members }) => {
    setPages(members.map((member) => member.page));
    done.abort();
  }, done.signal);
}

onContact((problem) => {
  const others = otherPages().flatMap((page) => [" ", el("a", { href: page }, new URL(page).host)]);
  update(state, [problem ? el("span", {}, `Connection lost, retrying: ${problem}`, others) : el("span", {}, "live")]);
  state.classList.toggle("lost", problem !== undefined);
});
// The link's own target would change the route.
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
addEventListener("hashchange", show);
show();
