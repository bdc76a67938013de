// Start page: health, key figures, charts and tables.

import { el } from "./dom.js";
import { blocks, live } from "./live.js";
import { health } from "./health.js";
import { figures } from "./figures.js";
import { charts } from "./charts.js";
import { nodes } from "./nodes.js";
import { incidents } from "./incidents.js";
import { newest } from "./newest.js";
import { newestTransactions } from "./transactions.js";
import { privateGroups } from "./groups.js";
import { rules } from "./rules.js";
import { partyKeys } from "./parties.js";
import { peers } from "./peers.js";
import { validators } from "./validators.js";
import { versions } from "./versions.js";

// Each part is [element, update, leave]; `leave` is optional.
export function overview(place) {
  const ofChain = [figures(), newestTransactions(), newest(), charts()];
  const [figureTiles, transactionTable, blockTable, blockCharts] = ofChain;
  const above = [health(), figureTiles];
  const wide = [nodes(), privateGroups(), transactionTable, blockTable];
  const narrow = [rules(), validators(), blockCharts, incidents(), versions(), partyKeys(), peers()];
  const parts = [...above, ...wide, ...narrow];
  const column = (kind, those) => el("div", { class: kind }, those.map(([element]) => element));
  place.append(...above.map(([element]) => element), column("wide", wide), column("narrow", narrow));
  function update() {
    // Without blocks, these parts would look like those of a chain on which nothing happens.
    ofChain.forEach(([element]) => (element.hidden = blocks.length === 0));
    parts.forEach(([, show]) => show());
  }
  update();
  live.addEventListener("state", update);
  live.addEventListener("blocks", update);
  return () => {
    live.removeEventListener("state", update);
    live.removeEventListener("blocks", update);
    parts.forEach(([, , leave]) => leave && leave());
  };
}
