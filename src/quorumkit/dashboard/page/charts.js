// Charts over the latest blocks: block time, transactions per second, and time until a block is final.

import { el, section, set } from "./dom.js";
import { blocks, intervals, rates, state } from "./live.js";
import { duration, number } from "./format.js";

const SHOWN = 120; // blocks
const HEIGHT = 132; // px

const colour = (name) => getComputedStyle(document.documentElement).getPropertyValue(name).trim();

// On other chains, a long interval only means that there were no transactions.
const hasFixedPace = () => state?.network.period !== null && !state?.idle_period;

class Chart {
  #plot = null;
  #unit;
  #data = [[], [], []];
  #values = [];

  constructor(title, unit) {
    this.#unit = unit;
    this.place = el("div", { class: "plot", role: "img" });
    this.element = el("figure", {}, el("figcaption", {}, title), this.place);
  }

  // Late blocks have another colour, and their bars are cut off, as the other bars would otherwise be too small to see.
  show(numbers, values, summary) {
    const middle = [...values].sort((one, other) => one - other)[values.length >> 1];
    const [late, edge] = this.#unit.canBeLate?.() ? [2.2 * middle + 0.5, 5 * middle + 0.5] : [Infinity, Infinity];
    this.#values = values;
    this.#data = [
      numbers,
      values.map((each) => (each > late ? null : each)),
      values.map((each) => (each > late ? Math.min(each, edge) : null)),
    ];
    set(this.place, "aria-label", summary);
    if (this.#plot) this.#plot.setData(this.#data);
    else this.draw();
  }

  draw() {
    if (this.#plot) this.#plot.destroy();
    this.#plot = null;
    const width = this.place.clientWidth;
    if (!width || !this.#data[0].length) return;
    const axis = { stroke: colour("--soft"), font: "11px system-ui", ticks: { show: false } };
    const bars = { width: 0, points: { show: false }, paths: uPlot.paths.bars({ size: [0.7, 12] }) };
    const grid = { stroke: colour("--line"), width: 1 };
    this.#plot = new uPlot(
      {
        width,
        height: HEIGHT,
        legend: { show: false },
        cursor: { y: false, points: { show: false }, drag: { x: false, y: false } },
        padding: [8, 14, 0, 0],
        scales: { x: { time: false, range: (_, first, last) => [first - 0.5, last + 0.5] }, y: { range: (_, low, high) => [0, Math.max(high, this.#unit.least)] } },
        axes: [
          { ...axis, grid: { show: false }, size: 24, values: (_, at) => at.map((each) => (each % 1 ? "" : number(each))) },
          { ...axis, grid, size: 44, space: 32, values: (_, at) => at.map(this.#unit.write) },
        ],
        series: [
          {},
          { ...bars, fill: colour("--bar") },
          { ...bars, fill: colour("--late") },
        ],
        hooks: { setCursor: [(plot) => this.#point(plot)] },
      },
      this.#data,
      this.place,
    );
  }

  // Shows the block number and the value of the bar under the pointer.
  #point(plot) {
    const at = plot.cursor.idx;
    const value = this.#values[at] ?? null;
    this.place.dataset.at = value === null ? "" : `${number(this.#data[0][at])}: ${this.#unit.format(value)}`;
  }

  leave() {
    if (this.#plot) this.#plot.destroy();
  }
}

export function charts() {
  const plots = [
    new Chart("Seconds between blocks", { least: 2, canBeLate: hasFixedPace, write: (value) => `${value} s`, format: duration }),
    new Chart("Transactions per second", {
      least: 4,
      write: (value) => (value % 1 ? "" : number(value)),
      format: (value) => number(Math.round(value * 10) / 10),
    }),
    new Chart("Seconds until a block is final", { least: 2, write: (value) => `${value} s`, format: duration }),
  ];
  const redraw = () => plots.forEach((chart) => chart.draw());
  const resized = new ResizeObserver(redraw);
  document.documentElement.addEventListener("themechange", redraw);

  function update() {
    const recent = blocks.slice(-SHOWN);
    if (recent.length < 2) return;
    const [numbers, paces] = [recent.slice(1).map((block) => block.number), intervals().slice(1 - recent.length)];
    const over = `over the last ${numbers.length} blocks`;
    const between = (values, write) => `Between ${write(Math.min(...values))} and ${write(Math.max(...values))} ${over}`;
    plots[0].show(numbers, paces, between(paces, duration));
    const load = rates().slice(1 - recent.length);
    plots[1].show(numbers, load, between(load, (value) => value.toFixed(1)));
    // Unknown for blocks from before the dashboard started.
    const lags = recent.slice(1).map((block) => block.final_after);
    const known = lags.filter((lag) => lag !== null);
    plots[2].element.hidden = !known.length;
    if (known.length) plots[2].show(numbers, lags, between(known, duration));
  }

  const card = section("Performance", plots.map((chart) => chart.element));
  card.classList.add("charts");
  resized.observe(card);
  return [
    card,
    update,
    () => {
      resized.disconnect();
      document.documentElement.removeEventListener("themechange", redraw);
      plots.forEach((chart) => chart.leave());
    },
  ];
}
