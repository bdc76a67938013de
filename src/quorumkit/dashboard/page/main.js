// Chooses the page to show, and updates the header.

import { el, set, write } from "./dom.js";
import { connect, connected, live, state } from "./live.js";
import { overview } from "./overview.js";
import { listenForSearches } from "./search.js";
import { takeToken } from "./actions.js";
import { showBlock } from "./block.js";
import { showTransaction } from "./transaction.js";
import { showAddress } from "./address.js";
import { showNode } from "./node.js";
import { showGroup, showGroups } from "./groups.js";
import { showRoles } from "./rules.js";

const VIEWS = {
  block: showBlock, transaction: showTransaction, address: showAddress, node: showNode,
  group: showGroup, groups: showGroups, roles: showRoles,
};
const main = document.getElementById("main");
let shown = null;

// Each view is a function that fills the page. It returns a function to call when the user leaves the page.
function route() {
  const [, kind, id] = location.hash.match(/^#\/(\w+)\/([^/]+)/) || [];
  const isFirst = shown === null;
  if (shown) shown();
  main.replaceChildren();
  if (VIEWS[kind]) {
    const back = el("a", { href: "#/", class: "back" }, "← The network");
    const place = el("article", { class: "card details" });
    main.append(el("nav", { "aria-label": "Back" }, back), place);
    shown = VIEWS[kind](place, decodeURIComponent(id)) || (() => {});
  } else {
    shown = overview(main);
  }
  title();
  if (!isFirst) main.focus({ preventScroll: true });
  scrollTo(0, 0);
}

const SIGNS = { good: "●", fair: "▲", bad: "✕", off: "○" };

function title() {
  const [, kind, id] = location.hash.match(/^#\/(\w+)\/([^/]+)/) || [];
  const name = state ? state.network.name : "Quorumkit";
  const sign = !connected ? "… " : state ? SIGNS[state.wellbeing.level] + " " : "";
  document.title = sign + (kind ? `${kind} ${decodeURIComponent(id).slice(0, 12)} · ${name}` : name);
}

live.addEventListener("state", () => {
  const { network } = state;
  const idle = state.idle_period ? `, or ${state.idle_period} s while idle` : "";
  const pace = network.period === null ? "blocks on demand" : `a block every ${network.period} s${idle}`;
  write(document.getElementById("network"), network.name);
  write(document.getElementById("about"), `chain ${network.chain_id} · ${network.engine} · ${network.consensus} · ${pace}`);
  title();
});

live.addEventListener("connection", () => {
  const line = document.getElementById("connection");
  set(line, "data-is", connected ? "live" : "lost");
  write(line, connected ? "live" : "disconnected: the dashboard does not answer, reconnecting");
  document.body.classList.toggle("stale", !connected);
  title();
});

addEventListener("hashchange", () => {
  takeToken();
  if (!location.hash || location.hash.startsWith("#/")) route();
});
document.querySelector(".skip").addEventListener("click", (event) => {
  event.preventDefault();
  main.focus();
});
takeToken();
listenForSearches();
route();
connect();
