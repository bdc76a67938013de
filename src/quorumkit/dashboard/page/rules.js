// The network's rules: fork, gas limit, account permissions and API keys; and the page of the accounts' roles.

import { el, filling, section, table } from "./dom.js";
import { state } from "./live.js";
import { addressLink, facts, link, loadPages, nodeLinks } from "./details.js";
import { count, date, number } from "./format.js";

const capital = (name) => name[0].toUpperCase() + name.slice(1);

// Each member decides for its own node.
function apiKeys(nodes) {
  if (!nodes.length) return null;
  const requiring = nodes.filter(([, isRequired]) => isRequired).map(([name]) => name);
  if (requiring.length === 0) return "not required";
  return requiring.length === nodes.length ? "required" : ["required by ", nodeLinks(requiring)];
}

function chainRules({ fork, next_fork_time: next, gas_limit: limit, voted_gas_limit: voted, permissions, accounts_with_roles: accounts }) {
  const roles = link("roles", "all", count(accounts, "account"));
  return [
    ["Fork", capital(fork) + (next ? `; Amsterdam from ${date(next)}` : "")],
    ["Gas limit", number(limit) + (voted && voted !== limit ? `, moving to ${number(voted)}` : "")],
    ["Roles", permissions ? ["enforced: ", roles] : ["not enforced", accounts ? [": ", roles] : ""]],
  ];
}

export function rules() {
  const place = el("div", {});
  const card = section("Rules", place);
  card.classList.add("rules");
  const fill = filling(place, ([found, error, nodes, contracts]) => [
    facts([
      ...(found ? chainRules(found) : []),
      ["API keys", apiKeys(nodes)],
      ["Past votes", contracts.length ? contracts.map((address, at) => [at ? ", " : "", addressLink(address)]) : null],
    ]),
    error && el("p", { class: "lost" }, `The rules cannot be read: ${error}`),
  ]);

  function update() {
    const nodes = state ? state.nodes.filter((node) => node.api_keys !== null).map((node) => [node.name, node.api_keys]) : [];
    card.hidden = !state || !(state.rules || state.errors.rules || nodes.length);
    if (!card.hidden) fill([state.rules, state.errors.rules, nodes, state.rules?.contracts || []]);
  }

  return [card, update];
}

const holder = ({ address, roles }) =>
  el("tr", {}, el("th", { scope: "row" }, addressLink(address, true)), el("td", {}, roles.join(", ")));

export const showRoles = (place, id) =>
  loadPages(place, "roles", id, "accounts", (page) => page.count, (page) => [
    el("h1", {}, "Roles of accounts"),
    el("p", { class: "note" }, page.enforced
      ? "Only these accounts can send transactions or deploy contracts. Validators can always vote."
      : "These roles are not enforced: every account can send transactions and deploy contracts."),
    page.count > 0 && table("Accounts with roles", [["Account"], ["Roles"]], el("tbody", {}, page.rows.map(holder))),
  ]);
