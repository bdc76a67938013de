// Number of validators that may fail, and the open decisions.

import { el, filling, section, write } from "./dom.js";
import { sentence } from "./details.js";
import { state } from "./live.js";
import { count } from "./format.js";

function decision({ command, subject, approved, needed, declined = [], missing = [], warnings = [], waits_for: own = [] }) {
  const tally = [
    `${approved.length} of ${count(needed, "vote")}${approved.length ? `: ${approved.join(", ")}` : ""}`,
    declined.length > 0 && `declined: ${declined.join(", ")}`,
    missing.length > 0 && `not answered: ${missing.join(", ")}`,
  ];
  return el("li", {},
    el("p", { class: "subject" }, sentence(subject[0].toUpperCase() + subject.slice(1))),
    el("small", {}, tally.filter(Boolean).join("; ")),
    warnings.map((text) => el("p", {}, el("span", { class: "state", "data-level": "fair" }, "warning"), " ", text)),
    own.length > 0 && el("p", {},
      el("span", { class: "state", "data-level": "fair" }, "waits for you"), " ",
      el("code", {}, command)));
}

export function validators() {
  const summary = el("p", { class: "summary" });
  const place = el("div", {});
  const card = section("Validators and decisions", summary, place);
  card.classList.add("validators");
  const fill = filling(place, (decisions) =>
    [decisions.length ? el("ul", { class: "decisions" }, decisions.map(decision)) : el("p", { class: "soft" }, "No decision is open.")]);

  function update() {
    card.hidden = !state || !state.votes;
    if (card.hidden) return;
    const { validators: all, quorum, tolerated } = state.votes;
    write(summary, `${count(all, "validator")}. Blocks need ${quorum}, so ${tolerated || "none"} may fail.`);
    fill(state.decisions);
  }

  return [card, update];
}
