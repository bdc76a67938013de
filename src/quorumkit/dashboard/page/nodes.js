// Table of all nodes with their state and height.

import { el, Rows, section, set, table, write } from "./dom.js";
import { label, state } from "./live.js";
import { bytes, number, version } from "./format.js";

const COLUMNS = [["Node"], ["State"], ["Block", "number"], ["Peers", "number"], ["Memory", "number"], ["Client"], ["JSON-RPC"]];
const LEVELS = { running: "good", stopped: "off", failed: "bad", stalled: "bad", removed: "bad", unknown: "bad" };

export const level = (node) => LEVELS[node.state] || "fair";

export const memory = (node) => Object.values(node.memory || {}).reduce((all, each) => all + each, 0);

function row({ name }) {
  const [role, status, behind] = [el("small", {}), el("span", { class: "state" }), el("small", {})];
  const [block, peers, taken, client] = [el("span", {}), el("span", {}), el("span", {}), el("span", {})];
  const url = el("code", {});
  const cells = [[status], [block, behind], [peers], [taken], [client], [url]];
  const named = el("th", { scope: "row" }, el("a", { href: `#/node/${encodeURIComponent(name)}` }, label(name)), role);
  const update = (node) => {
    write(role, node.role);
    write(status, node.state);
    set(status, "data-level", level(node));
    write(block, number(node.block));
    write(behind, node.behind > 1 ? `${number(node.behind)} behind` : "");
    write(peers, `${node.peers ?? "–"} / ${node.expected_peers}`);
    set(peers, "data-level", node.peers !== null && node.peers < node.expected_peers ? "fair" : "");
    write(taken, bytes(memory(node)));
    write(client, version(node.version));
    write(url, node.rpc_url.replace(/^http:\/\//, ""));
  };
  return [el("tr", {}, named, cells.map((cell, at) => el("td", { class: COLUMNS[at + 1][1] }, cell))), update];
}

export function nodes() {
  const body = el("tbody", {});
  const rows = new Rows(body, row);
  const card = section("Nodes", table("Nodes of the network", COLUMNS, body));
  card.classList.add("nodes");
  return [card, () => state && rows.show(state.nodes, (node) => label(node.name))];
}
