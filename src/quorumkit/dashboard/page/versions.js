// The versions of Quorumkit and the clients that the members run.

import { el, filling, section } from "./dom.js";
import { label, state } from "./live.js";

export function versions() {
  const list = el("dl", { class: "keys" });
  const card = section("Versions", list);
  card.classList.add("versions");
  const fill = filling(list, (groups) => groups.map(([text, names]) => el("div", {}, el("dt", {}, names), el("dd", {}, text))));

  function update() {
    card.hidden = !state?.versions.length;
    if (!card.hidden) fill(state.versions.map(([text, names]) => [text, names.map((name) => label(name)).join(", ")]));
  }

  return [card, update];
}
