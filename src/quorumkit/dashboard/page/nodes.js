// Table of all nodes with their state and height.

import { el, Rows, section, set, table, write } from "./dom.js";
import { label, state } from "./live.js";
import { bytes, duration, number, version } from "./format.js";

const COLUMNS = [["Node"], ["State"], ["Block", "number"], ["Peers", "number"], ["Memory", "number"], ["Disk"], ["Client"], ["JSON-RPC"]];
const LEVELS = { running: "good", stopped: "off", failed: "bad", stalled: "bad", removed: "bad", unknown: "bad" };

export const level = (node) => LEVELS[node.state] || "fair";

export const memory = (node) => Object.values(node.memory || {}).reduce((all, each) => all + each, 0);

export function daysLeft({ days_left: days }) {
  if (days === null) return "";
  return `${days > 3650 ? "over 10 years" : duration(Math.round(days * 86400))} left`;
}

export const growth = ({ growth_bytes_per_day: daily }) => (daily === null ? "" : `+${daily ? bytes(daily) : "0 B"} a day`);

function row({ name }) {
  const [role, status, behind] = [el("small", {}), el("span", { class: "state" }), el("small", {})];
  const [block, peers, taken, client] = [el("span", {}), el("span", {}), el("span", {}), el("span", {})];
  const url = el("code", {});
  const [size, daily, left] = [el("span", {}), el("small", { class: "disk" }), el("small", { class: "disk" })];
  const cells = [[status], [block, behind], [peers], [taken], [size, daily, left], [client], [url]];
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
    write(size, bytes(node.disk?.used_bytes));
    write(daily, node.disk ? growth(node.disk) : "");
    write(left, node.disk ? daysLeft(node.disk) : "");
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
