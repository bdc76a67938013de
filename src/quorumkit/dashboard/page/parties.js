// The keys by which private transactions name the nodes as parties.

import { el, Rows, section } from "./dom.js";
import { nodeLinks } from "./details.js";
import { label, state } from "./live.js";

const row = (node) => [el("div", {}, el("dt", {}, nodeLinks([node.name])), el("dd", {}, el("code", {}, node.tm_key))), () => {}];

export function partyKeys() {
  const list = el("dl", { class: "keys" });
  const rows = new Rows(list, row);
  const card = section("Keys for privateFor", list);

  function update() {
    const nodes = state ? [...state.nodes, ...state.others].filter((node) => node.tm_key) : [];
    card.hidden = nodes.length === 0;
    rows.show(nodes, (node) => label(node.name) + node.tm_key);
  }

  return [card, update];
}
