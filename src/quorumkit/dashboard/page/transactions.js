// Table of the latest transactions. Fetched again after each block with transactions.

import { el, section, write } from "./dom.js";
import { ask, blocks, state } from "./live.js";
import { transactions } from "./details.js";

const PAUSE = 1000; // ms between two requests

export function newestTransactions() {
  const none = el("p", { class: "soft" });
  const place = el("div", {}, none);
  const card = section("Transactions", place);
  let shown = null; // hash of the newest known block with transactions when they were fetched, or ""
  let isBusy = false;

  async function update() {
    const newest = blocks.findLast((block) => block.transactions > 0)?.hash ?? "";
    const canAsk = Boolean(state?.nodes.some((node) => node.block !== null && node.state !== "unknown"));
    write(none, !newest ? "None in the latest blocks." : canAsk ? "Loading…" : "They are shown while a node runs.");
    if (isBusy || newest === shown || !canAsk) return;
    isBusy = true;
    try {
      const found = await ask("newest", "transactions");
      const { rows } = found;
      // Do not replace the table while the user has selected text or focused a link in it.
      if (rows.length && !place.contains(document.activeElement) && !isSelected(place)) {
        place.replaceChildren(transactions(found, "The latest transactions", true));
        shown = newest;
      } else if (!rows.length && !newest) {
        shown = newest;
      }
    } catch {
      // Tried again after the next block. The header shows whether the dashboard answers.
    }
    setTimeout(() => {
      isBusy = false;
      update();
    }, PAUSE);
  }

  return [card, update];
}

function isSelected(place) {
  const selection = getSelection();
  return !selection.isCollapsed && place.contains(selection.anchorNode);
}
