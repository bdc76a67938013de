// An account's ERC-20 tokens: its balances, and its transfers over the whole chain.

import { el, table } from "./dom.js";
import { ask } from "./live.js";
import { addressLink, amount, blockLink, parties, problem, tokenLink, transactionLink } from "./details.js";
import { pages } from "./events.js";
import { date, number } from "./format.js";

const visibility = (token) => (!token ? "" : token.parties ? parties(token.parties) : "public");

function balanceTable({ rows, tokens, searched_from: from, is_cut: isCut }) {
  const line = (row) => el("tr", {},
    el("th", { scope: "row" }, tokenLink(row.token, tokens[row.token].name ?? tokens[row.token].symbol)),
    el("td", {}, addressLink(row.token)),
    el("td", {}, visibility(tokens[row.token])),
    el("td", { class: "number" }, amount(row, tokens)));
  const columns = [["Token"], ["Contract"], ["Seen by"], ["Balance", "number"]];
  return [
    rows.length ? table("The account's tokens", columns, el("tbody", {}, rows.map(line))) : el("p", { class: "soft" }, "None were found."),
    (from > 0 || isCut) && el("p", { class: "note" },
      isCut ? "These are only the tokens of the newest transfers." : `Only tokens with a transfer since block ${number(from)} were found.`),
  ].filter(Boolean);
}

function balances(address) {
  const list = el("div", {}, el("p", { class: "soft", role: "status" }, "Loading…"));
  ask("balances", address).then((found) => list.replaceChildren(...balanceTable(found))).catch((error) => list.replaceChildren(problem(error)));
  return el("section", { class: "balances", "aria-labelledby": "balances" }, el("h2", { id: "balances" }, "Tokens"), list);
}

function transferTable({ rows, tokens }) {
  const line = ({ block, time, transaction, transfer }) => el("tr", {},
    el("th", { scope: "row" }, blockLink(block)),
    el("td", {}, date(time)),
    el("td", {}, transactionLink(transaction)),
    el("td", {}, addressLink(transfer.from)),
    el("td", {}, addressLink(transfer.to)),
    el("td", {}, visibility(tokens[transfer.token])),
    el("td", { class: "number" }, amount(transfer, tokens)));
  const columns = [["Block"], ["Time"], ["Transaction"], ["From"], ["To"], ["Seen by"], ["Amount", "number"]];
  return [table("The account's transfers", columns, el("tbody", {}, rows.map(line)))];
}

// Returns the elements, and a function to call when the user leaves the page.
export function accountTokens(address) {
  const [transfers, leave] = pages("transfers", address, "This account has no transfers of tokens.", transferTable);
  const section = el("section", { class: "transfers", "aria-labelledby": "transfers" }, el("h2", { id: "transfers" }, "Transfers"), transfers);
  return [[balances(address), section], leave];
}
