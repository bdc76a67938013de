// Number of validators that may fail, and pending votes to add or remove validators.

import { el, Rows, section, write } from "./dom.js";
import { state } from "./live.js";
import { count } from "./format.js";

const isNode = (name) => state.nodes.some((node) => node.name === name);

function row({ candidate, admits }) {
  const who = isNode(candidate) ? el("a", { href: `#/node/${encodeURIComponent(candidate)}` }, candidate) : el("code", {}, candidate);
  const votes = el("small", {});
  const update = ({ voters }) =>
    write(votes, `${voters.length} of ${count(state.votes.needed, "vote")}: ${voters.join(", ")}`);
  return [el("li", {}, who, admits ? " to become a validator " : " to be removed ", votes), update];
}

export function validators() {
  const summary = el("p", { class: "summary" });
  const none = el("p", { class: "soft" }, "No votes are pending.");
  const list = el("ul", { class: "votes" });
  const card = section("Validators", summary, none, list);
  card.classList.add("validators");
  const rows = new Rows(list, row);

  function update() {
    card.hidden = !state || !state.votes;
    if (card.hidden) return;
    const { validators: all, quorum, tolerated, pending } = state.votes;
    write(summary, `${count(all, "validator")}. Blocks need ${quorum}, so ${tolerated || "none"} may fail.`);
    none.hidden = pending.length > 0;
    rows.show(pending, ({ candidate, admits }) => `${candidate} ${admits}`);
  }

  return [card, update];
}
