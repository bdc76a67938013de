// Buttons that act on a node, if the dashboard was started with --allow-actions.

import { el, Rows, write } from "./dom.js";
import { label as labelOf, member, state } from "./live.js";

const KEY = "token";

// Takes the token from the URL that the dashboard printed, and removes it from the address bar. The browser forgets it when
// the tab is closed.
export function takeToken() {
  const [, token] = location.hash.match(/^#token=([\w-]+)$/) || [];
  if (!token) return;
  sessionStorage.setItem(KEY, token);
  history.replaceState(null, "", "#/");
}

async function request(action, name, isConfirmed) {
  const answer = await fetch(`/api/do/${action}/${encodeURIComponent(name)}${isConfirmed ? "?confirmed=yes" : ""}`, {
    method: "POST",
    headers: { Authorization: `Bearer ${sessionStorage.getItem(KEY)}` },
  });
  if (answer.status === 403) sessionStorage.removeItem(KEY);
  return answer.json();
}

const isOwn = (node) => state.nodes.includes(node);
const validates = (node) => (isOwn(node) ? node.role === "validator" : state.votes.nodes.includes(node.name));

// Action, label, and the condition for showing its button.
const ACTIONS = [
  ["start", "Start", (node) => node.state === "stopped"],
  ["stop", "Stop", (node) => isOwn(node) && node.state !== "stopped"],
  ["restart", "Restart", (node) => isOwn(node) && node.state !== "stopped"],
  ["pause", "Pause for 30 s", (node) => node.ready && !node.faults],
  ["heal", "Heal", (node) => node.faults],
  ["admit", "Vote in as validator", (node) => state.votes !== null && !validates(node)],
  ["expel", "Vote out as validator", (node) => state.votes !== null && validates(node)],
];

// Asks the user to confirm an action. Resolves to the answer; Escape means no.
function confirmed(title, reason) {
  const dialog = el(
    "dialog",
    { "aria-labelledby": "question", "aria-describedby": "reason" },
    el("h2", { id: "question" }, title),
    el("p", { id: "reason" }, reason),
    el(
      "form",
      { method: "dialog", class: "buttons" },
      el("button", { value: "no", autofocus: true }, "Cancel"),
      el("button", { value: "yes", class: "harmful" }, "Continue anyway"),
    ),
  );
  document.body.append(dialog);
  dialog.showModal();
  addEventListener("hashchange", () => dialog.close("no"), { once: true });
  return new Promise((resolve) =>
    dialog.addEventListener("close", () => {
      resolve(dialog.returnValue === "yes");
      dialog.remove();
    }),
  );
}

export function actions(name) {
  const progress = el("p", { class: "soft" });
  const outcome = el("p", { role: "status", class: "soft" });
  const buttons = el("div", { class: "buttons" });
  const field = el("input", { id: "token", type: "password", autocomplete: "off", required: true });
  const unlock = el(
    "form",
    { class: "unlock" },
    el("label", { for: "token" }, "Token that the dashboard printed"),
    field,
    el("button", {}, "Allow actions"),
  );
  const element = el("section", { "aria-labelledby": "actions" }, el("h2", { id: "actions" }, "Actions"), unlock, buttons, progress, outcome);
  const busy = () => state.under_way[name];

  async function act([action, label]) {
    write(outcome, "");
    try {
      let answer = await request(action, name, false);
      if (answer.confirm && (await confirmed(`${label}: ${labelOf(name)}?`, answer.confirm))) answer = await request(action, name, true);
      write(outcome, answer.error || answer.done || "Nothing was done.");
    } catch {
      write(outcome, "The dashboard does not answer.");
    }
    update();
  }

  const rows = new Rows(buttons, (each) => {
    const button = el("button", { type: "button", onclick: () => !busy() && act(each) }, each[1]);
    return [button, () => button.setAttribute("aria-disabled", Boolean(busy()))];
  });

  unlock.addEventListener("submit", (event) => {
    event.preventDefault();
    sessionStorage.setItem(KEY, field.value.trim());
    field.value = "";
    write(outcome, "");
    update();
    buttons.firstElementChild?.focus();
  });

  function update() {
    const node = state && member(name);
    element.hidden = !node || !state.under_way;
    if (element.hidden) return;
    const isAllowed = sessionStorage.getItem(KEY) !== null;
    unlock.hidden = isAllowed;
    buttons.hidden = !isAllowed;
    rows.show(ACTIONS.filter(([, , fits]) => fits(node)), ([action]) => action);
    write(progress, busy() ? `${busy()} …` : "");
  }

  return [element, update];
}
