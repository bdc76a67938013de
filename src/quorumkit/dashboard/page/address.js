// Page of an address: an account or a contract.

import { el } from "./dom.js";
import { ask, state } from "./live.js";
import { etherAmount, facts, heading, link, load, nodeLinks, parties, transactions } from "./details.js";
import { events } from "./events.js";
import { accountTokens } from "./tokens.js";
import { contractState, groupFacts } from "./groups.js";
import { bytes, number, short } from "./format.js";

// A user's private transactions have their own nonces in each group. Those of a node's account have the chain's.
function sent({ nonce, private_sent: groups }, isNode) {
  const signed = groups.reduce((all, group) => all + group.count, 0);
  if (!signed) return `${number(nonce)}${isNode && state.nodes.some((node) => node.tm_key) ? ", public and private" : ""}`;
  return [
    number(nonce + signed),
    el("ul", { class: "soft" },
      el("li", {}, `${number(nonce)} public`),
      groups.map((group) => el("li", {}, `${number(group.count)} private to `, parties(group.parties)))),
  ];
}

export function showAddress(place, id) {
  let leaveEvents = null;
  const leave = load(place, ask("address", id), (address) => {
    const node = state.names[address.address];
    const isPrivate = address.parties !== null;
    const isContract = isPrivate || address.code_size > 0;
    const { token } = address;
    let history = null;
    [history, leaveEvents] = isContract ? events(address.address, isPrivate) : accountTokens(address.address);
    return [
      heading(isPrivate ? "Private contract" : isContract ? "Contract" : "Account", short(address.address)),
      facts([
        ["Address", el("code", {}, address.address)],
        ["Name", address.name],
        ["Token", token?.name && el("bdi", {}, token.name)],
        ["Symbol", token && el("bdi", {}, token.symbol)],
        ["Decimals", token && String(token.decimals)],
        ["Node", node && nodeLinks([node])],
        ["State", address.state && contractState(address.state, true)],
        ["Private to", parties(address.parties)],
        ...(address.group ? groupFacts(address.group) : []),
        ["Group", address.group && link("group", address.group.id, "all contracts of this group")],
        ["Balance", isPrivate ? null : etherAmount(address.balance)],
        ["Transactions sent", isContract ? null : sent(address, Boolean(node))],
        ["Roles", isContract || !address.roles ? null : address.roles.join(", ") || "none"],
        ["Code", address.code_size ? bytes(address.code_size) : null],
      ]),
      address.away.length > 0 && (isPrivate || !isContract) &&
        el("p", { class: "note" }, "What is private only to nodes that are down or catching up is missing here: ", nodeLinks(address.away)),
      ...[history].flat(),
      el("h2", {}, "Newest transactions"),
      address.rows.length > 0 && transactions(address, "Newest transactions", true),
      (address.searched_from > 0 || address.rows.length === 0) && el("p", { class: "note" },
        `${address.rows.length ? "These are from the blocks" : "There are none"} since block ${number(address.searched_from)}. `,
        isContract ? "The events above cover the whole chain." : "The transfers above cover the whole chain."),
    ];
  });
  return () => {
    leave();
    leaveEvents?.();
  };
}
