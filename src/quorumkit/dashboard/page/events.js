// Events over the whole chain, in pages, the newest first.

import { el, table, write } from "./dom.js";
import { ask } from "./live.js";
import { addressLink, amount, argumentText, blockLink, problem, sentence, transactionLink } from "./details.js";
import { date, number, short } from "./format.js";

const COLUMNS = [["Block"], ["Time"], ["Transaction"], ["Event"], ["Arguments"]];

const argument = (name, value) => [el("span", { class: "argument" }, el("span", { class: "soft" }, name), " ", value), " "];

function content({ event, topics, data, transfer }, tokens) {
  if (transfer && tokens[transfer.token]) {
    return [argument("from", addressLink(transfer.from)), argument("to", addressLink(transfer.to)), argument("value", amount(transfer, tokens))];
  }
  if (!event) return [topics.slice(1).map((topic, at) => argument(`topic ${at + 1}`, el("code", {}, topic))), argument("data", el("code", {}, data))];
  if (event.meaning) return sentence(event.meaning);
  return event.arguments.map(({ name, type, value }, at) => argument(
    name || `argument ${at + 1}`,
    type === "address" ? addressLink(value) : el("code", {}, argumentText({ type, value })),
  ));
}

const line = (row, tokens) => el("tr", {},
  el("th", { scope: "row" }, blockLink(row.block)),
  el("td", {}, date(row.time)),
  el("td", {}, transactionLink(row.transaction)),
  el("td", {}, el("code", {}, row.event ? row.event.name : short(row.topics[0]))),
  el("td", {}, content(row, tokens)));

// Shows the pages of "events" or "transfers". `render` returns the elements for a response with rows; `none` is the text
// if there are no rows at all. Returns the elements, and a function to call when the user leaves the page.
export function pages(kind, address, none, render) {
  const list = el("div", {});
  const status = el("span", { class: "soft", role: "status" });
  const starts = [""]; // where each page up to the shown one begins
  let [next, head, isBusy, isLeft] = [null, null, false, false];

  const button = (text, isUseful, step) => {
    const made = el("button", { type: "button", onclick: () => !isBusy && isUseful() && (step(), show()) }, text);
    return Object.assign(made, { isUseful });
  };
  const buttons = [
    button(`Newer ${kind}`, () => starts.length > 1, () => starts.pop()),
    button(`Older ${kind}`, () => next !== null, () => starts.push(next)),
  ];

  async function show() {
    isBusy = true;
    write(status, "Loading…");
    try {
      let page = await ask(kind, address, `?before=${starts.at(-1)}`);
      while (!page.rows.length && page.next && !isLeft) {
        write(status, `Searching before block ${number(Number(page.next.split("-")[0]))}…`);
        page = await ask(kind, address, `?before=${page.next}`);
      }
      ({ next, head } = page);
      const empty = el("p", { class: "soft" }, starts.length > 1 ? `There are no older ${kind}.` : none);
      list.replaceChildren(...(page.rows.length ? render(page) : [empty]));
    } catch (error) {
      next = head = null;
      list.replaceChildren(problem(error));
    }
    isBusy = false;
    const hasPages = buttons.some((each) => each.isUseful());
    write(status, [hasPages && `Page ${starts.length}.`, head !== null && `${kind[0].toUpperCase()}${kind.slice(1)} up to block ${number(head)} are included.`].filter(Boolean).join(" "));
    for (const each of buttons) {
      each.hidden = !hasPages;
      each.setAttribute("aria-disabled", !each.isUseful());
    }
  }

  buttons.forEach((each) => (each.hidden = true));
  show();
  return [[list, el("p", { class: "turn" }, buttons, status)], () => (isLeft = true)];
}

const eventTable = ({ rows, tokens }) => [
  table("The contract's events", COLUMNS, el("tbody", {}, rows.map((row) => line(row, tokens)))),
  rows.some((row) => !row.event) && el("p", { class: "note" }, "To decode all events, start the dashboard with the contract's ABI: --abi FILE"),
].filter(Boolean);

// Returns the section with a contract's events, and a function to call when the user leaves the page.
export function events(address, isPrivate) {
  const [shown, leave] = pages("events", address, "This contract has no events.", eventTable);
  const element = el("section", { class: "events", "aria-labelledby": "events" },
    el("div", { class: "titled" },
      el("h2", { id: "events" }, "Events"),
      el("a", { href: `/api/events/${address}.csv`, download: true }, "Export all as CSV")),
    shown,
    isPrivate && el("p", { class: "note" }, "A node has the events of the time in which it was a party."));
  return [element, leave];
}
