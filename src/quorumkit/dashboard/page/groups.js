// Private groups and their contracts: the card on the start page, the list of all groups, and the page of one.

import { el, filling, section, table } from "./dom.js";
import { label, state } from "./live.js";
import { addressLink, badge, facts, link, loadPages, parties } from "./details.js";
import { count, number } from "./format.js";

// Level and meaning of each state of a contract.
const STATES = {
  active: ["good", "It takes transactions."],
  behind: ["fair", "A node is fetching its transactions from the other parties."],
  waiting: ["fair", "It takes no transactions while too few parties can be reached."],
  held: ["fair", "A node lacks one of its transactions, and answers for it again once a party supplies that."],
  blocked: ["bad", "A party is no longer a member. It takes transactions again once that party is allowed, removed or replaced."],
  stopped: ["bad", "The parties' states differ, so it can be neither read nor changed."],
  left: ["off", "The nodes in view are no longer its parties, and have its state as it was then."],
};

const about = (name) => STATES[name] || ["fair", ""];
const word = (name) => (name === "held" ? "paused" : name);

export const contractState = (name, isExplained) => [badge(about(name)[0], word(name)), isExplained ? ` ${about(name)[1]}` : ""];

export const groupFacts = (group) => [
  ["Chain id", group.chain_id && el("code", {}, String(group.chain_id))],
  ["Private URL", group.urls?.length > 0 ? el("ul", {}, group.urls.map((url) => el("li", {}, el("code", {}, url)))) : null],
];

function groupTable(groups) {
  const line = (group) => el("tr", {},
    el("th", { scope: "row" }, link("group", group.id, group.parties.map(label).join(", "))),
    el("td", {}, group.chain_id ? el("code", {}, String(group.chain_id)) : "–"),
    el("td", {}, Object.entries(group.states).map(([name, many]) => badge(about(name)[0], `${number(many)} ${word(name)}`))));
  return table("Private groups", [["Parties"], ["Chain id"], ["Contracts"]], el("tbody", { class: "groups" }, groups.map(line)));
}

export function privateGroups() {
  const place = el("div", {});
  const card = section("Private contracts", place);
  const fill = filling(place, ([found, error]) => {
    if (!found) return [el("p", { class: "lost" }, `They cannot be listed: ${error}`)];
    return [
      found.count ? groupTable(found.groups) : el("p", { class: "soft" }, "The nodes in view have none."),
      found.count > found.groups.length && el("p", { class: "note" }, link("groups", "all", `All ${count(found.count, "group")}`)),
      Object.values(found.unreachable).map((reason) => el("p", { class: "note" }, `Some may be missing: ${reason}`)),
    ];
  });

  function update() {
    card.hidden = !state || !(state.private || state.errors.private);
    if (!card.hidden) fill([state.private, state.errors.private]);
  }

  return [card, update];
}

export const showGroups = (place, id) =>
  loadPages(place, "groups", id, "groups", (page) => page.count, (page) => [el("h1", {}, "Private groups"), groupTable(page.rows)]);

function contract({ address, state: name, nodes, mandatory }) {
  const differ = new Set(Object.values(nodes)).size > 1;
  return el("tr", {},
    el("th", { scope: "row" }, addressLink(address, true)),
    el("td", {}, contractState(name)),
    el("td", {}, Object.entries(nodes).map(([node, there], at) => [at ? ", " : "", parties([node]), differ ? ` (${word(there)})` : ""])),
    el("td", {}, mandatory.length ? parties(mandatory) : "–"));
}

export const showGroup = (place, id) =>
  loadPages(place, "group", id, "contracts", (group) => group.count, (group) => [
    el("h1", {}, `Private group of ${group.parties.map(label).join(", ")}`),
    facts([
      ["Parties", parties(group.parties)],
      ...groupFacts(group),
      ["States", el("ul", {}, Object.keys(group.states).map((name) => el("li", {}, contractState(name, true))))],
    ]),
    el("h2", {}, count(group.count, "contract")),
    table("Contracts of the group", [["Contract"], ["State"], ["Stored on"], ["Mandatory parties"]], el("tbody", {}, group.rows.map(contract))),
  ]);
