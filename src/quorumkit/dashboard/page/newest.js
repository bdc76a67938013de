// Table of the latest blocks, the newest first.

import { el, Rows, section, table, write } from "./dom.js";
import { blocks, intervals, label, state } from "./live.js";
import { duration, number, share, short, time } from "./format.js";

const SHOWN = 12;
const COLUMNS = [["Block"], ["Time"], ["Interval", "number"], ["Proposer"], ["Transactions", "number"], ["Gas", "number"]];

export const who = (address) => (address ? (state && label(state.names[address])) || short(address) : "–");

function row({ hash, number: height }) {
  const cells = COLUMNS.slice(1).map(([, kind]) => el("td", { class: kind }));
  const link = el("a", { href: `#/block/${height}`, title: hash }, number(height));
  const update = (block) => {
    const texts = [
      time(block.time), block.after ? duration(block.after) : "–", who(block.proposer),
      number(block.transactions), share(block.gas, block.gas_limit),
    ];
    texts.forEach((text, at) => write(cells[at], text));
    cells[3].classList.toggle("some", block.transactions > 0);
  };
  return [el("tr", {}, el("th", { scope: "row" }, link), cells), update];
}

export function newest() {
  const body = el("tbody", {});
  const rows = new Rows(body, row);
  const card = section("Blocks", table("The latest blocks", COLUMNS, body));
  card.classList.add("newest");

  function update() {
    const after = [undefined, ...intervals()];
    const shown = blocks.map((block, at) => ({ ...block, after: after[at] })).slice(-SHOWN).reverse();
    rows.show(shown, (block) => block.hash);
  }

  return [card, update];
}
