// Current state and blocks of the network, streamed by the dashboard. `live` emits "state", "blocks" and "connection".

const SILENT_AFTER = 25_000; // ms; the dashboard sends an event at least every 10 s
const PAUSES = [500, 1000, 2000, 4000]; // ms between attempts to reconnect
const KEPT = 240; // blocks

export const live = new EventTarget();
export let state = null;
export let blocks = []; // sorted by number, the newest last
export let connected = false;

let source = null;
let watchdog = 0;
let tries = 0;
let isFresh = true;
let clockAhead = 0; // ms by which this browser's clock is ahead of the dashboard's

// Resolves when the first state has arrived, which has the nodes' names.
export const begun = new Promise((resolve) => live.addEventListener("state", resolve, { once: true }));

const emit = (name) => live.dispatchEvent(new Event(name));

export const age = (seconds) => (Date.now() - clockAhead) / 1000 - seconds;

export function connect() {
  clearTimeout(watchdog);
  isFresh = true;
  source = new EventSource("/live");
  source.addEventListener("open", alive);
  source.addEventListener("still", alive);
  source.addEventListener("error", again);
  source.addEventListener("state", (event) => {
    alive();
    state = JSON.parse(event.data);
    emit("state");
  });
  source.addEventListener("blocks", (event) => {
    alive();
    const { now, newest, rows } = JSON.parse(event.data);
    clockAhead = Date.now() - now * 1000;
    const known = new Map(isFresh ? [] : blocks.map((block) => [block.number, block]));
    for (const block of rows) known.set(block.number, block);
    blocks = [...known.values()].filter((block) => block.number <= newest && block.number > newest - KEPT);
    blocks.sort((one, other) => one.number - other.number);
    isFresh = false;
    emit("blocks");
  });
  watchdog = setTimeout(again, SILENT_AFTER);
}

function alive() {
  clearTimeout(watchdog);
  watchdog = setTimeout(again, SILENT_AFTER);
  tries = 0;
  if (!connected) {
    connected = true;
    emit("connection");
  }
}

function again() {
  clearTimeout(watchdog);
  source.close();
  if (connected || tries === 0) {
    connected = false;
    emit("connection");
  }
  setTimeout(connect, PAUSES[Math.min(tries++, PAUSES.length - 1)]);
}

// Seconds between each block and the previous one. Times at which the dashboard saw the blocks are exact; the blocks' own
// times are whole seconds. The genesis has no useful time, so the interval after it is 0.
export function intervals() {
  return blocks.slice(1).map((block, index) => {
    const before = blocks[index];
    const seen = block.seen && before.seen ? block.seen - before.seen : 0;
    return seen > 0.02 ? seen : before.number && block.time - before.time;
  });
}

// Transactions per second at each block except the first, averaged over the blocks of at least the previous ten seconds.
export function rates() {
  const paces = intervals();
  return paces.map((_, at) => {
    let [seconds, sent] = [0, 0];
    for (let each = at; each >= 0 && seconds < 10; each--) {
      seconds += paces[each];
      sent += blocks[each + 1].transactions;
    }
    return sent / Math.max(seconds, 1);
  });
}

export async function ask(kind, name, query = "") {
  const url = `/api/${kind}/${encodeURIComponent(name)}${query}`;
  const answer = await fetch(url).catch(() => fetch(url)); // see reload.js for why a request can be aborted
  const value = await answer.json();
  if (value.error) throw Object.assign(new Error(value.error), { isMissing: answer.ok });
  return value;
}

// The name to show for a node: its member's own name, if it has one.
export const label = (name) => (state && Object.hasOwn(state.labels, name) ? state.labels[name] : name);

// The node in view, or the other member, that has this name or label.
export const member = (name) => [...state.nodes, ...state.others].find((each) => each.name === name || label(each.name) === name);
