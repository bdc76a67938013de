// Elements that the pages of blocks, transactions, addresses and nodes share.

import { el, table } from "./dom.js";
import { begun, state } from "./live.js";
import { ether, number, short } from "./format.js";

const link = (kind, id, text) => el("a", { href: `#/${kind}/${encodeURIComponent(id)}`, title: id }, text);

export const blockLink = (height) => link("block", height, number(height));

export const transactionLink = (hash) => link("transaction", hash, short(hash));

// Links to nodes, separated by commas.
export const nodeLinks = (names) => names.flatMap((name, at) => (at ? [", ", link("node", name, name)] : [link("node", name, name)]));

// The parties of a private transaction or contract: nodes, or the keys of nodes that are not in view. Null if it is public.
export function parties(names) {
  if (!names) return null;
  const party = (name) => (state.nodes.some((node) => node.name === name) ? link("node", name, name) : el("code", {}, name));
  return names.length ? names.flatMap((name, at) => [at ? ", " : "", party(name)]) : "nodes that are stopped or not in view";
}

// Whether a transaction is private, and none of its parties is in view.
export const isHidden = (transaction) => transaction.parties !== null && transaction.parties.length === 0;

export const badge = (level, text) => el("span", { class: "state", "data-level": level }, text);

// Link to an address. Shows the node's name if the address belongs to a node.
export function addressLink(address, isWhole = false) {
  if (!address) return "–";
  const name = state && state.names[address.toLowerCase()];
  const text = isWhole ? address : short(address);
  return [link("address", address, name && !isWhole ? name : text), name && isWhole ? ` (${name})` : ""];
}

// List of facts from pairs [label, value]. Leaves out empty values.
export function facts(pairs) {
  const known = pairs.filter(([, value]) => value !== null && value !== undefined && value !== "");
  return el("dl", { class: "facts" }, known.map(([what, value]) => el("div", {}, el("dt", {}, what), el("dd", {}, value))));
}

export const heading = (kind, name) => el("h1", {}, `${kind} `, el("span", { class: "id" }, name));

// Shows the response of `asking` when it arrives, or the error. Returns a function that cancels this when the user leaves.
export function load(place, asking, show) {
  let isLeft = false;
  place.append(el("p", { class: "soft", role: "status" }, "Loading…"));
  Promise.all([asking, begun])
    .then(([value]) => !isLeft && place.replaceChildren(...show(value).filter(Boolean)))
    .catch((error) => {
      const text = error instanceof TypeError ? "The dashboard does not answer." : error.message;
      if (!isLeft) place.replaceChildren(el("h1", {}, "Not found"), el("p", { class: "lost", role: "alert" }, text));
    });
  return () => (isLeft = true);
}

function recipient(row) {
  if (row.to) return addressLink(row.to);
  if (isHidden(row)) return el("em", {}, "unknown");
  return [el("em", {}, "new contract "), row.created && addressLink(row.created)];
}

// Table of transactions, with their blocks or else the gas used.
export function transactions(rows, label, hasBlocks = false) {
  const line = (row) => el(
    "tr",
    {},
    el("th", { scope: "row" },
      transactionLink(row.hash), row.parties && [" ", badge("off", "private")], row.ok === false && [" ", badge("bad", "failed")]),
    el("td", { class: "number" }, hasBlocks ? blockLink(row.block) : number(row.gas)),
    el("td", {}, addressLink(row.from)),
    el("td", {}, recipient(row)),
    el("td", {}, row.to && row.method ? el("code", {}, row.method) : ""),
    el("td", { class: "number" }, row.value === "0" ? "0" : ether(row.value)),
  );
  const columns = [["Transaction"], [hasBlocks ? "Block" : "Gas", "number"], ["From"], ["To"], ["Call"], ["Value", "number"]];
  return table(label, columns, el("tbody", { class: "transactions" }, rows.map(line)));
}

// A decoded call, event or error, with its arguments.
export function decoded(item) {
  const shown = (value) => (typeof value === "string" ? value : JSON.stringify(value, null, 1));
  return el(
    "div",
    { class: "decoded" },
    el("code", { class: "signature" }, item.signature),
    item.arguments.length > 0 &&
      el("dl", {}, item.arguments.map((each, at) => {
        const value = each.type === "address" ? addressLink(each.value, true) : el("code", {}, shown(each.value));
        return el("div", {}, el("dt", {}, each.name || `argument ${at + 1}`, " ", el("small", {}, each.type)), el("dd", {}, value));
      })),
  );
}

export const raw = (data) => el("pre", { tabindex: "0", "aria-label": "Data" }, data);
