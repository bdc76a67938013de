// Page of a transaction: its call, its outcome, and the reason if it failed.

import { el } from "./dom.js";
import { ask, live } from "./live.js";
import { addressLink, badge, blockLink, decoded, facts, heading, isHidden, load, parties, raw } from "./details.js";
import { count, ether, number, share, short } from "./format.js";

function outcome(transaction) {
  if (transaction.block === null) return badge("fair", "pending");
  if (isHidden(transaction)) return [badge("off", "private"), " Only its parties know the call and its result."];
  if (transaction.ok === null) return null;
  return transaction.ok ? badge("good", "succeeded") : [badge("bad", "failed"), ` ${transaction.failure}`];
}

function gasUsed({ gas, gas_limit: limit, ...transaction }) {
  if (isHidden(transaction)) return null;
  if (gas === null) return `up to ${number(limit)}`;
  return gas > limit ? number(gas) : `${number(gas)} of ${number(limit)} (${share(gas, limit)})`;
}

function log(each, at) {
  const topics = each.topics.map((topic, place) => `topic ${place}: ${topic}`).join("\n");
  return el("li", {},
    el("p", {}, el("span", { class: "soft" }, `${at + 1}. by `), addressLink(each.address)),
    each.event ? decoded(each.event) : raw(`${topics}\ndata: ${each.data}`));
}

export function showTransaction(place, id) {
  let leave = load(place, ask("transaction", id), (transaction) => {
    isWaiting = transaction.block === null;
    const { to, created } = transaction;
    const logs = transaction.logs || [];
    return [
      heading("Transaction", short(transaction.hash)),
      facts([
        ["Outcome", outcome(transaction)],
        ["Block", transaction.block === null ? null : blockLink(transaction.block)],
        ["From", addressLink(transaction.from, true)],
        ["To", to ? addressLink(to, true) : null],
        ["Created", created ? [addressLink(created, true), " (contract)"] : null],
        ["Private to", parties(transaction.parties)],
        ["Value", ether(transaction.value)],
        ["Gas", gasUsed(transaction)],
        ["Gas price", `${number(BigInt(transaction.gas_price))} wei`],
        ["Nonce", number(transaction.nonce)],
        ["Hash", el("code", {}, transaction.hash)],
      ]),
      transaction.data !== "0x" && el("h2", {}, to ? "Call" : "Creation code"),
      transaction.call && decoded(transaction.call),
      transaction.data !== "0x" &&
        el("details", { open: !transaction.call && transaction.data_size < 500 },
          el("summary", {}, `Data, ${count(transaction.data_size, "byte")}`), raw(transaction.data)),
      to && transaction.data !== "0x" && !transaction.call &&
        el("p", { class: "soft" }, "To decode this call, load the contract's ABI: quorumkit dashboard --abi FILE"),
      logs.length > 0 && el("h2", {}, count(transaction.log_count, "log")),
      logs.length > 0 && el("ol", { class: "logs" }, logs.map(log)),
    ];
  });

  // A pending transaction is queried again after each block.
  let isWaiting = false;
  const again = () => {
    if (!isWaiting) return;
    isWaiting = false;
    leave();
    stop();
    const next = showTransaction(place, id);
    leave = next;
  };
  const stop = () => live.removeEventListener("blocks", again);
  live.addEventListener("blocks", again);
  return () => {
    stop();
    leave();
  };
}
