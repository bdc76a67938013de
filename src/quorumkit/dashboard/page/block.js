// Page of a block, with its transactions.

import { el } from "./dom.js";
import { addressLink, blockLink, facts, heading, loadPages, transactions } from "./details.js";
import { bytes, count, date, number, share } from "./format.js";

export function showBlock(place, id) {
  return loadPages(place, "block", id, "transactions", (block) => block.transactions, (block) => {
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
      el("h2", {}, block.transactions ? count(block.transactions, "transaction") : "No transactions"),
      block.transactions > 0 && transactions(block, "Transactions of the block"),
    ];
  });
}
