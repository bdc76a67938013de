// Recent incidents and their duration.

import { el, Rows, section, write } from "./dom.js";
import { nodeLinks } from "./details.js";
import { label, state } from "./live.js";
import { duration, time } from "./format.js";

function row() {
  const [who, what, when] = [el("span", {}), el("span", {}), el("small", {})];
  const update = ({ text, nodes, began, ended }) => {
    if (who.textContent !== nodes.map(label).join(", ")) who.replaceChildren(...nodeLinks(nodes));
    write(what, text);
    write(when, `${time(began)}, ${ended === null ? "ongoing" : `for ${duration(ended - began)}`}`);
  };
  return [el("li", {}, who, " ", what, " ", when), update];
}

export function incidents() {
  const list = el("ul", { class: "votes" });
  const card = section("Recent incidents", list);
  const rows = new Rows(list, row);

  function update() {
    card.hidden = !state || !state.lately.length;
    if (state) rows.show(state.lately, ({ began, text }) => `${began} ${text}`);
  }

  return [card, update];
}
