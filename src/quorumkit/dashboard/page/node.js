// Page of a node, updated live.

import { el, Rows, write } from "./dom.js";
import { label, live, member, state } from "./live.js";
import { actions } from "./actions.js";
import { addressLink, withCode } from "./details.js";
import { daysLeft, growth, level, memory } from "./nodes.js";
import { bytes, count, number } from "./format.js";

const list = (texts) => (texts.length ? el("ul", {}, texts.map((text) => el("li", {}, text))) : null);

const diskInWords = (disk) =>
  [`${bytes(disk.used_bytes)} used`, `${bytes(disk.free_bytes)} free`, growth(disk) || "its growth is known after an hour", daysLeft(disk)]
    .filter(Boolean).join(", ");

function known(node) {
  const reasons = state.wellbeing.reasons.filter((reason) => reason.nodes.includes(node.name)).map((reason) => reason.text);
  const processes = Object.entries(node.memory || {}).map(([name, taken]) => `${name} ${bytes(taken)}`);
  const connected = Object.entries(node.connected_to || {}).map(([name, peers]) => `${name}: ${peers.map(label).join(", ") || "none"}`);
  return [
    ["State", el("span", { class: "state", "data-level": level(node) }, node.state)],
    ["Problems", list(reasons.map(withCode))],
    ["Node", label(node.name) === node.name ? null : node.name],
    ["Role", node.role],
    ["Block", node.behind > 1 ? `${number(node.block)}, ${count(node.behind, "block")} behind` : number(node.block)],
    ["Peers", `${node.peers ?? "–"} of ${node.expected_peers}`],
    ["Connected to", list(connected)],
    ["Client", node.version],
    ["Memory", processes.length ? `${bytes(memory(node))} (${processes.join(", ")})` : null],
    ["Disk", node.disk && diskInWords(node.disk)],
    ["Restarts", node.restarts ? `${number(node.restarts)} after crashes` : null],
    ["JSON-RPC", el("code", {}, node.rpc_url)],
    ["API keys", node.api_keys === null ? null : node.api_keys ? "required" : "not required"],
    ["Account", node.account ? addressLink(node.account, true) : null],
    ["Key for privateFor", node.tm_key ? el("code", {}, node.tm_key) : null],
    ["Enode", el("code", {}, node.enode)],
  ];
}

// A member whose node is not in view.
const other = (node) => [
  ["State", node.denied ? "denied: the nodes in view refuse its connections" : "not in view"],
  ["Node", label(node.name) === node.name ? null : node.name],
  ["Account", node.account ? addressLink(node.account, true) : null],
  ["Key for privateFor", node.tm_key ? el("code", {}, node.tm_key) : null],
];

// Replaces only changed values, so that selections and the focus stay.
function row([what]) {
  const value = el("dd", {});
  const update = ([, current]) => {
    const made = el("dd", {}, current);
    if (made.textContent !== value.textContent) value.replaceChildren(...made.childNodes);
  };
  return [el("div", {}, el("dt", {}, what), value), update];
}

export function showNode(place, id) {
  const title = el("h1", {}, id);
  const lost = el("p", { class: "lost", role: "alert" });
  const facts = el("dl", { class: "facts" });
  const rows = new Rows(facts, row);
  const [doing, updateActions] = actions(id);
  const commands = el("pre", { tabindex: "0", "aria-label": "Commands" });
  const help = el("div", {}, el("h2", {}, "On the command line"), commands);
  place.append(title, lost, facts, doing, help);

  function update() {
    if (!state) return;
    const node = member(id);
    help.hidden = !state.nodes.includes(node);
    write(title, label(id));
    write(commands, help.hidden ? "" : node.commands.join("\n"));
    write(lost, node ? "" : "This node does not exist.");
    const pairs = !node ? [] : help.hidden ? other(node) : known(node);
    rows.show(pairs.filter(([, value]) => value !== null && value !== undefined), ([what]) => what);
    updateActions();
  }

  update();
  live.addEventListener("state", update);
  return () => live.removeEventListener("state", update);
}
