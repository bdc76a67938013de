// Elements that the pages of blocks, transactions, addresses and nodes share.

import { el, table } from "./dom.js";
import { ask, begun, label, member, state } from "./live.js";
import { ether, number, short, units } from "./format.js";

export const link = (kind, id, text) => el("a", { href: `#/${kind}/${encodeURIComponent(id)}`, title: id }, text);

export const blockLink = (height) => link("block", height, number(height));

export const transactionLink = (hash) => link("transaction", hash, short(hash));

// Links to nodes, separated by commas.
export const nodeLinks = (names) => names.flatMap((name, at) => [at ? ", " : "", link("node", name, label(name))]);

// The parties of a private transaction or contract: links to members, or else names or keys. Null if it is public.
export function parties(names) {
  if (!names) return null;
  const party = (name) => (member(name) ? nodeLinks([member(name).name]) : el("span", { class: "party" }, name));
  return names.length ? names.flatMap((name, at) => [at ? ", " : "", party(name)]) : "nodes that are stopped or not in view";
}

// Whether a transaction is private, and none of its parties is in view.
export const isHidden = (transaction) => transaction.parties !== null && transaction.parties.length === 0;

export const badge = (level, text) => el("span", { class: "state", "data-level": level }, text);

// The name of the node or of the network's own contract that has an address.
export const nameOf = (address) => state && (label(state.names[address.toLowerCase()]) || state.contracts[address.toLowerCase()]);

// A sentence in which addresses and the hashes of transactions are links.
export const sentence = (text) =>
  text.split(/\b(0x[0-9a-fA-F]{64}|0x[0-9a-fA-F]{40})\b/)
    .map((part, at) => (at % 2 === 0 ? part : part.length === 66 ? transactionLink(part) : addressLink(part)));

// The sentence of a problem. What it has in backticks is code, and keeps its addresses whole so that it can be copied.
export const withCode = (text) => text.split(/`([^`]+)`/).map((part, at) => (at % 2 ? el("code", {}, part) : sentence(part)));

// Link to an address, which the page always spells in lower case. Shows its name if it has one.
export function addressLink(spelled, isWhole = false) {
  if (!spelled) return "–";
  const address = spelled.toLowerCase();
  const name = nameOf(address);
  const text = isWhole ? address : short(address);
  return [link("address", address, name && !isWhole ? name : text), name && isWhole ? ` (${name})` : ""];
}

// Link to a token with its name or symbol. That is a stranger's text, which must not turn the direction of its neighbours.
export const tokenLink = (address, text) => link("address", address, el("bdi", {}, text));

// Keeps an amount's digits on one line, as the second line of 0.000000000000000001 would read as 1.
const unbroken = (digits, ...unit) => el("span", { class: "amount" }, el("span", { class: "digits", title: digits }, digits), " ", ...unit);

export const etherAmount = (wei) => unbroken(...ether(wei).split(" "));

// An amount of a token in the token's units. `tokens` are those of the response, by address.
export function amount({ token: address, amount: value }, tokens) {
  const token = tokens[address];
  if (!token) return unbroken(units(value, 0), "units of ", addressLink(address));
  return unbroken(units(value, token.decimals), tokenLink(address, token.symbol));
}

// The text of a decoded argument that is no plain address.
export function argumentText({ type, value }, indent) {
  if (typeof value === "string") return value;
  const text = JSON.stringify(value, null, indent);
  return type.includes("address") ? text.replace(/"0x[0-9a-fA-F]{40}"/g, (address) => address.toLowerCase()) : text;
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
      const title = error.isMissing ? "Not found" : "This page cannot be shown";
      if (!isLeft) place.replaceChildren(el("h1", {}, title), problem(error));
    });
  return () => (isLeft = true);
}

export const problem = (error) =>
  el("p", { class: "lost", role: "alert" }, error instanceof TypeError ? "The dashboard does not answer." : error.message);

const PAGE = 100; // rows per response

// Like `load`, for a response with one page of `rows`, of which there are `total(response)`. Adds buttons to turn pages.
export function loadPages(place, kind, id, things, total, show) {
  let leave;
  function turnTo(first, pressed) {
    leave?.();
    leave = load(place, ask(kind, id, `?first=${first}`), (value) => {
      const [last, all] = [first + value.rows.length, total(value)];
      const button = (from, text) => el("button", { type: "button", onclick: () => turnTo(from, true) }, text);
      if (pressed) document.getElementById("main").focus(); // the button that had the focus is replaced
      return [...show(value), value.rows.length < all && el("p", { class: "turn" },
        first > 0 && button(Math.max(0, first - PAGE), `Previous ${things}`),
        last < all && button(last, `Next ${things}`),
        el("span", { class: "soft" }, `${number(first + 1)} to ${number(last)} of ${number(all)}`))];
    });
  }
  turnTo(0, false);
  return () => leave();
}

function recipient(row) {
  if (row.to) return addressLink(row.to);
  if (isHidden(row)) return el("em", {}, "unknown");
  return [el("em", {}, "new contract "), row.created && addressLink(row.created)];
}

// The ether of a transaction, and its first transfer of a token.
function moved(row, tokens) {
  if (!row.transfer) return row.value === "0" ? "0" : etherAmount(row.value);
  return [
    row.value !== "0" && el("div", {}, etherAmount(row.value)),
    amount(row.transfer, tokens),
    row.transfer_count > 1 && el("div", { class: "soft" }, `and ${number(row.transfer_count - 1)} more`),
  ];
}

// Table of a response's transactions, with their blocks or else the gas used.
export function transactions({ rows, tokens }, title, hasBlocks = false) {
  const line = (row) => el(
    "tr",
    {},
    el("th", { scope: "row" },
      transactionLink(row.signed_hash || row.hash),
      el("div", {},
        row.parties && badge("off", "private"), row.ok === false && badge("bad", "failed"),
        row.parties?.length > 0 && [" ", el("small", { class: "to" }, row.parties.map(label).join(", "))])),
    el("td", { class: "number" }, hasBlocks ? blockLink(row.block) : number(row.gas)),
    el("td", {}, addressLink(row.from)),
    el("td", {}, recipient(row),
      el("div", {}, row.meaning ? sentence(row.meaning) : row.to && row.method ? el("code", {}, row.method) : "")),
    el("td", { class: "number" }, moved(row, tokens)),
  );
  const columns = [["Transaction"], [hasBlocks ? "Block" : "Gas", "number"], ["From"], ["To and call"], ["Value", "number"]];
  return table(title, columns, el("tbody", { class: "transactions" }, rows.map(line)));
}

// A decoded call, event or error, with its arguments.
export function decoded(item) {
  return el(
    "div",
    { class: "decoded" },
    item.meaning && el("p", { class: "meaning" }, sentence(item.meaning)),
    el("code", { class: "signature" }, item.signature),
    item.arguments.length > 0 &&
      el("dl", {}, item.arguments.map((each, at) => {
        const value = each.type === "address" ? addressLink(each.value, true) : el("code", {}, argumentText(each, 1));
        return el("div", {}, el("dt", {}, each.name || `argument ${at + 1}`, " ", el("small", {}, each.type)), el("dd", {}, value));
      })),
  );
}

export const raw = (data) => el("pre", { tabindex: "0", "aria-label": "Data" }, data);
