// Key figures of the chain.

import { el, set, write } from "./dom.js";
import { age, blocks, intervals, state } from "./live.js";
import { count, duration, number, share } from "./format.js";

const RECENT = 60; // blocks

const sum = (values) => values.reduce((all, value) => all + value, 0);

const NAMES = ["Newest block", "Block time", "Transactions", "Gas used", "Finality", "Validators"];

export function figures() {
  const tiles = NAMES.map((name) => {
    const [value, about] = [el("dd", { class: "value" }, "–"), el("dd", { class: "about" }, "")];
    return { element: el("div", { class: "card tile" }, el("dt", {}, name), value, about), value, about };
  });
  const show = (place, value, about, level) => {
    write(tiles[place].value, value);
    write(tiles[place].about, about);
    set(tiles[place].element, "data-level", level || "");
  };

  function update() {
    if (!state || !blocks.length) return;
    const last = blocks.at(-1);
    const recent = blocks.slice(-RECENT);
    const paces = intervals().slice(-RECENT).sort((one, other) => one - other);
    const seconds = sum(paces);
    const sent = sum(recent.slice(1).map((block) => block.transactions));
    const waiting = Math.max(0, ...state.nodes.map((node) => (node.pooled ? node.pooled.pending : 0)));
    showAge();
    if (paces.length) {
      const about = state.idle_period ? `${duration(state.idle_period)} while idle` : `slowest of ${paces.length}: ${duration(paces.at(-1))}`;
      show(1, duration(paces[paces.length >> 1]), about);
      const rate = sent / Math.max(seconds, 1);
      show(2, `${rate < 10 ? rate.toFixed(rate ? 1 : 0) : number(Math.round(rate))} /s`, `${number(waiting)} pending`);
    }
    show(3, share(sum(recent.map((block) => block.gas)), sum(recent.map((block) => block.gas_limit))),
      `of the last ${count(recent.length, "block")}`);
    const open = state.final === null ? null : Math.max(0, last.number - state.final);
    show(4, open === null ? "none" : open ? count(open, "block") : "at once",
      open === null ? "blocks can still be replaced" : `final: ${number(state.final)}`);
    const up = state.validators_up;
    const inView = state.validators - state.validators_unseen;
    if (state.validators_unseen) show(5, number(state.validators), `${state.needed} needed, ${inView} in view`, up < inView ? "fair" : "");
    else show(5, `${up} of ${state.validators}`, `${state.needed} needed`, up < state.needed ? "bad" : up < inView ? "fair" : "");
  }

  function showAge() {
    const last = blocks.at(-1);
    if (!last) return;
    const seconds = age(last.seen || last.time);
    const late = state && state.network.period !== null && seconds > 10 + 5 * state.network.period + (state.idle_period ?? 0);
    show(0, number(last.number), seconds < 2 ? "now" : `${duration(Math.round(seconds))} ago`, late ? "bad" : "");
  }

  const ticking = setInterval(showAge, 1000);
  return [el("dl", { class: "figures" }, tiles.map(({ element }) => element)), update, () => clearInterval(ticking)];
}
