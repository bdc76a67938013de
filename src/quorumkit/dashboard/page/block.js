// Page of a block, with its transactions.

import { el } from "./dom.js";
import { ask } from "./live.js";
import { addressLink, blockLink, facts, heading, load, transactions } from "./details.js";
import { bytes, count, date, number, share } from "./format.js";

const PAGE = 100; // transactions per response

export function showBlock(place, id, first = 0) {
  return load(place, ask("block", id, `?first=${first}`), (block) => {
    const more = (from, text) => {
      const turn = () => {
        place.replaceChildren();
        showBlock(place, id, from);
      };
      return el("button", { type: "button", onclick: turn }, text);
    };
    const last = first + block.rows.length;
    const shown = block.rows.length < block.transactions ? `, ${number(first + 1)} to ${number(last)} shown` : "";
    return [
      heading("Block", number(block.number)),
      el("nav", { class: "beside", "aria-label": "Neighbouring blocks" },
        block.number > 0 && el("a", { href: `#/block/${block.number - 1}` }, "← previous"),
        el("a", { href: `#/block/${block.number + 1}` }, "next →")),
      facts([
        ["Time", date(block.time)],
        ["Proposer", addressLink(block.proposer, true)],
        ["Gas used", `${number(block.gas)} of ${number(block.gas_limit)} (${share(block.gas, block.gas_limit)})`],
        ["Base fee", block.base_fee === null ? null : `${number(block.base_fee)} wei`],
        ["Size", bytes(block.size)],
        ["Hash", el("code", {}, block.hash)],
        ["Parent", block.number > 0 ? [blockLink(block.number - 1), " ", el("code", {}, block.parent)] : null],
        ["State root", el("code", {}, block.state_root)],
        ["Extra data", block.extra === "0x" ? null : el("code", {}, block.extra)],
      ]),
      el("h2", {}, block.transactions ? count(block.transactions, "transaction") + shown : "No transactions"),
      block.transactions > 0 && transactions(block.rows, "Transactions of the block"),
      el("p", { class: "turn" },
        first > 0 && more(Math.max(0, first - PAGE), "Previous transactions"),
        last < block.transactions && more(last, "Next transactions")),
    ];
  });
}
