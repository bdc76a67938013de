// Creates elements. Data from the chain or a node becomes text, never markup.

export function el(name, attributes = {}, ...children) {
  const made = document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) {
    if (value === null || value === undefined || value === false) continue;
    if (key.startsWith("on")) made.addEventListener(key.slice(2), value);
    else made.setAttribute(key, value === true ? "" : value);
  }
  made.append(...children.flat(Infinity).filter((child) => child !== null && child !== undefined && child !== false));
  return made;
}

// Changes the text only if it differs, so that selections stay, and screen readers announce only new text.
export function write(element, text) {
  text = String(text);
  if (element.textContent !== text) element.textContent = text;
}

export function set(element, name, value) {
  if (element.getAttribute(name) !== value) element.setAttribute(name, value);
}

// Keeps one child element per item, in the order of the items. Reuses existing elements. `make` returns [element, update].
export class Rows {
  #parent;
  #make;
  #rows = new Map();

  constructor(parent, make) {
    this.#parent = parent;
    this.#make = make;
  }

  show(items, keyOf) {
    const keys = new Set(items.map(keyOf));
    for (const [key, row] of this.#rows) {
      if (!keys.has(key)) {
        row.element.remove();
        this.#rows.delete(key);
      }
    }
    let before = this.#parent.firstElementChild;
    for (const item of items) {
      const key = keyOf(item);
      if (!this.#rows.has(key)) {
        const [element, update] = this.#make(item);
        this.#rows.set(key, { element, update });
      }
      const { element, update } = this.#rows.get(key);
      update(item);
      if (element === before) before = before.nextElementSibling;
      else this.#parent.insertBefore(element, before);
    }
  }
}

export function section(title, ...children) {
  const id = "title-" + title.toLowerCase().replace(/[^a-z]+/g, "-");
  return el("section", { class: "card", "aria-labelledby": id }, el("h2", { id }, title), children);
}

export function table(label, columns, body) {
  const head = columns.map(([text, kind]) => el("th", { scope: "col", class: kind }, text));
  return el(
    "div",
    { class: "scroll", tabindex: "0", role: "region", "aria-label": label },
    el("table", {}, el("thead", {}, el("tr", {}, head)), body),
  );
}

// Returns a function that fills `place` with `make(value)`, but only if the value has changed, so that the focus stays.
export function filling(place, make) {
  let shown;
  return (value) => {
    const text = JSON.stringify(value);
    if (text !== shown) place.replaceChildren(...make(value).flat(Infinity).filter(Boolean));
    shown = text;
  };
}
