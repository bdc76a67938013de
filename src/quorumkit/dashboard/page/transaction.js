// Page of a transaction: its call, its outcome, and the reason if it failed.

import { el } from "./dom.js";
import { ask } from "./live.js";
import {
  addressLink, amount, badge, blockLink, decoded, etherAmount, facts, heading, isHidden, load, nodeLinks, parties, problem, raw, transactionLink,
} from "./details.js";
import { count, date, number, share, short } from "./format.js";

const PAUSE = 1500; // ms between two requests for a transaction that is in no block

// The state of a transaction that is in no block. Nodes of other engines and earlier releases report none.
function waiting(status) {
  if (!status) return badge("fair", "pending");
  const reason = status.reason ? ` ${status.reason}` : "";
  if (status.state === "dropped") return [badge("bad", "dropped"), reason];
  if (status.state !== "waiting") return [badge("fair", "pending"), reason];
  return [badge("fair", "waiting"), ` The sender's transaction with nonce ${number(status.waits_for_nonce)} must come first.`, reason];
}

const statusFacts = (status) => [
  ["Replaced by", status?.replaced_by && transactionLink(status.replaced_by)],
  ["Accepted", status?.since && [`${date(status.since)} by `, nodeLinks([status.node])]],
];

function outcome(transaction) {
  if (transaction.block === null) return waiting(transaction.status);
  if (isHidden(transaction)) return [badge("off", "private"), " Only its parties know the call and its result."];
  if (transaction.ok === null) return null;
  return transaction.ok ? badge("good", "succeeded") : [badge("bad", "failed"), ` ${transaction.failure}`];
}

function gasUsed({ gas, gas_limit: limit, ...transaction }) {
  if (isHidden(transaction)) return null;
  if (gas === null) return `up to ${number(limit)}`;
  return gas > limit ? number(gas) : `${number(gas)} of ${number(limit)} (${share(gas, limit)})`;
}

const transfer = (moved, tokens) =>
  el("p", { class: "meaning" }, amount(moved, tokens), " from ", addressLink(moved.from), " to ", addressLink(moved.to));

function log(each, at, tokens) {
  const topics = each.topics.map((topic, place) => `topic ${place}: ${topic}`).join("\n");
  return el("li", {},
    el("p", {}, el("span", { class: "soft" }, `${at + 1}. by `), addressLink(each.address)),
    each.transfer && transfer(each.transfer, tokens),
    each.event ? decoded(each.event) : raw(`${topics}\ndata: ${each.data}`));
}

// A transaction of which only its state is left.
const gone = ({ hash, status }) => [
  heading("Transaction", short(hash)),
  facts([
    ["Outcome", waiting(status)],
    ...statusFacts(status),
    ["From", status.from && addressLink(status.from, true)],
    ["Hash", el("code", {}, hash)],
  ]),
];

function whole(transaction) {
  const { to, created, carrier, signed_hash: signed } = transaction;
  const logs = transaction.logs || [];
  const isPrivate = transaction.parties !== null;
  return [
    heading(isPrivate ? "Private transaction" : "Transaction", short(signed || transaction.hash)),
    facts([
      ["Outcome", outcome(transaction)],
      ...statusFacts(transaction.status),
      ["Private to", parties(transaction.parties)],
      ["Block", transaction.block === null ? null : blockLink(transaction.block)],
      ["From", addressLink(transaction.from, true)],
      ["Sent through", carrier && addressLink(carrier, true)],
      ["To", to ? addressLink(to, true) : null],
      ["Created", created ? [addressLink(created, true), " (contract)"] : null],
      ["Value", etherAmount(transaction.value)],
      ["Gas", gasUsed(transaction)],
      ["Gas price", `${number(BigInt(transaction.gas_price))} wei`],
      ["Nonce", carrier ? null : number(transaction.nonce)],
      ["Hash as signed", signed && el("code", {}, signed)],
      [signed ? "Hash in the chain" : "Hash", el("code", {}, transaction.hash)],
    ]),
    transaction.data !== "0x" && el("h2", {}, to ? "Call" : "Creation code"),
    transaction.call && decoded(transaction.call),
    transaction.data !== "0x" &&
      el("details", { open: !transaction.call && transaction.data_size < 500 },
        el("summary", {}, `Data, ${count(transaction.data_size, "byte")}`), raw(transaction.data)),
    to && transaction.data !== "0x" && !transaction.call &&
      el("p", { class: "soft" }, "To decode this call, start the dashboard with the contract's ABI: --abi FILE"),
    logs.length > 0 && el("h2", {}, count(transaction.log_count, "log")),
    logs.length > 0 && el("ol", { class: "logs" }, logs.map((each, at) => log(each, at, transaction.tokens))),
  ];
}

export function showTransaction(place, id) {
  let [shown, timer, isLeft] = [null, 0, false];
  const view = (transaction) => ("block" in transaction ? whole(transaction) : gone(transaction));

  // Asks again while the transaction can still get into a block, also on a chain that makes none meanwhile.
  function follow(transaction) {
    shown = transaction;
    const isOver = transaction.block ? true : transaction.status?.state === "dropped";
    if (!isOver) timer = setTimeout(again, PAUSE);
  }

  async function again() {
    const found = await ask("transaction", id).catch((error) => (error.isMissing ? error : shown));
    if (isLeft) return;
    if (found.isMissing) return place.replaceChildren(el("h1", {}, "Not found"), problem(found));
    if (JSON.stringify(found) !== JSON.stringify(shown)) place.replaceChildren(...view(found).filter(Boolean));
    follow(found);
  }

  const leave = load(place, ask("transaction", id), (transaction) => {
    follow(transaction);
    return view(transaction);
  });
  return () => {
    isLeft = true;
    clearTimeout(timer);
    leave();
  };
}
