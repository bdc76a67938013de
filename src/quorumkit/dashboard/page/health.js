// Summary of the network's health, with reasons.

import { el, Rows, set, write } from "./dom.js";
import { nodeLinks, withCode } from "./details.js";
import { state } from "./live.js";

const MAX_NAMES = 6; // nodes to list for one reason
const SIGNS = { good: "✓", fair: "!", bad: "✕", off: "–" };

export function health() {
  const sign = el("span", { class: "sign", "aria-hidden": "true" });
  const title = el("h1", { id: "health" }, "Checking the network");
  const detail = el("p", {});
  const reasons = el("ul", { class: "reasons" });
  const card = el(
    "section",
    { class: "card health", "aria-labelledby": "health", "data-level": "off" },
    sign,
    el("div", { "aria-live": "polite" }, title, detail),
    reasons,
  );
  const rows = new Rows(reasons, ({ nodes, text, link }) => {
    const others = nodes.length > MAX_NAMES ? ` and ${nodes.length - MAX_NAMES} more` : "";
    const words = link ? el("a", { href: link }, text) : el("span", {}, withCode(text));
    return [el("li", {}, nodeLinks(nodes.slice(0, MAX_NAMES)), others, " ", words), () => {}];
  });

  function update() {
    if (!state) return;
    const is = state.wellbeing;
    set(card, "data-level", is.level);
    write(sign, SIGNS[is.level]);
    write(title, is.title);
    write(detail, is.detail);
    rows.show(is.reasons, (reason) => JSON.stringify(reason));
    reasons.hidden = is.reasons.length === 0;
  }

  return [card, update];
}
