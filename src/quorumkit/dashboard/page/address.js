// Page of an address: an account or a contract.

import { el } from "./dom.js";
import { ask, state } from "./live.js";
import { facts, heading, load, parties, transactions } from "./details.js";
import { bytes, ether, number, short } from "./format.js";

export function showAddress(place, id) {
  return load(place, ask("address", id), (address) => {
    const name = state && state.names[address.address];
    const isContract = address.code_size > 0 || address.parties !== null;
    return [
      heading(isContract ? "Contract" : "Account", short(address.address)),
      facts([
        ["Address", el("code", {}, address.address)],
        ["Node", name ? el("a", { href: `#/node/${encodeURIComponent(name)}` }, name) : null],
        ["Balance", ether(address.balance)],
        ["Transactions sent", isContract ? null : number(address.nonce)],
        ["Code", isContract ? bytes(address.code_size) : null],
        ["Private to", parties(address.parties)],
      ]),
      el("h2", {}, "Newest transactions"),
      address.rows.length
        ? transactions(address.rows, "Newest transactions", true)
        : el("p", { class: "soft" }, `None since block ${number(address.searched_from)}. Older blocks are not searched.`),
    ];
  });
}
