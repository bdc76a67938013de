// Start page: health, key figures, charts and tables.

import { el } from "./dom.js";
import { live } from "./live.js";
import { health } from "./health.js";
import { figures } from "./figures.js";
import { charts } from "./charts.js";
import { nodes } from "./nodes.js";
import { incidents } from "./incidents.js";
import { newest } from "./newest.js";
import { newestTransactions } from "./transactions.js";
import { partyKeys } from "./parties.js";
import { peers } from "./peers.js";
import { validators } from "./validators.js";

// Each part is [element, update, leave]; `leave` is optional.
export function overview(place) {
  const above = [health(), figures()];
  const [wide, narrow] = [[nodes(), newest(), newestTransactions()], [charts(), incidents(), validators(), partyKeys(), peers()]];
  const parts = [...above, ...wide, ...narrow];
  const column = (kind, those) => el("div", { class: kind }, those.map(([element]) => element));
  place.append(...above.map(([element]) => element), column("wide", wide), column("narrow", narrow));
  const update = () => parts.forEach(([, show]) => show());
  update();
  live.addEventListener("state", update);
  live.addEventListener("blocks", update);
  return () => {
    live.removeEventListener("state", update);
    live.removeEventListener("blocks", update);
    parts.forEach(([, , leave]) => leave && leave());
  };
}
