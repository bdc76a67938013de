// Connections between the nodes. Each program of a node has its own peers.

import { el, section, write } from "./dom.js";
import { label, state } from "./live.js";
import { count } from "./format.js";

const MAX_NODES = 16; // in the matrix; larger networks only get the summary

// Programs that have no connection between two nodes; null if a node is down or does not report its peers.
function missing(node, other) {
  if (!node.connected_to || !other.connected_to) return null;
  return Object.entries(node.connected_to).filter(([, names]) => !names.includes(other.name)).map(([program]) => program);
}

function pairs(nodes) {
  return nodes.flatMap((node, at) => nodes.slice(at + 1).map((other) => [node, other]));
}

function matrix(nodes) {
  const short = (node) => node.name.replace(/^\D+/, "");
  const cell = (node, other) => {
    if (node === other) return el("td", { class: "self" });
    const lost = missing(node, other);
    const text = lost === null ? "down" : lost.length ? `not by ${lost.join(" and ")}` : "connected";
    const sign = lost === null ? "·" : lost.length ? "✕" : "●";
    return el("td", { title: `${node.name} to ${other.name}: ${text}`, "data-is": lost && !lost.length ? "there" : lost && "lost" },
      el("span", { "aria-hidden": "true" }, sign), el("span", { class: "hidden" }, text));
  };
  const head = el("tr", {}, el("td", {}), nodes.map((node) => el("th", { scope: "col", title: node.name }, short(node))));
  const rows = nodes.map((node) => el("tr", {}, el("th", { scope: "row" }, label(node.name) === node.name ? node.name : `${label(node.name)} (${short(node)})`), nodes.map((other) => cell(node, other))));
  return el("table", { class: "matrix" }, el("thead", {}, head), el("tbody", {}, rows));
}

export function peers() {
  const summary = el("p", { class: "summary" });
  const place = el("div", { class: "scroll", tabindex: "0", role: "region", "aria-label": "Connections between nodes" });
  const card = section("Peers", summary, place);
  card.classList.add("peers");
  let drawn = "";

  function update() {
    if (!state) return;
    const key = JSON.stringify(state.nodes.map((node) => [label(node.name), node.connected_to]));
    if (key === drawn) return;
    drawn = key;
    const known = state.nodes.filter((node) => node.connected_to);
    const lost = pairs(known).filter(([node, other]) => missing(node, other).length);
    // A large network is no full mesh. There, only the nodes' own counts show whether peers are missing.
    const isMesh = state.nodes.every((node) => node.expected_peers >= state.nodes.length - 1);
    if (state.nodes.length === 1 && known.length) {
      const names = [...new Set(Object.values(known[0].connected_to).flat())];
      write(summary, `${label(known[0].name)} is connected to ${names.map(label).join(", ") || "no other node"}.`);
    } else write(summary, !known.length ? "No node reports its peers." : !isMesh ? "Each node is connected to some of the other nodes."
      : lost.length ? `${count(lost.length, "connection")} missing.`
      : known.length < state.nodes.length ? "All running nodes are connected." : "All nodes are connected.");
    place.hidden = state.nodes.length > MAX_NODES || state.nodes.length < 2;
    place.replaceChildren(place.hidden ? "" : matrix(state.nodes));
  }

  return [card, update];
}
