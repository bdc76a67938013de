// Formats numbers, times and hashes for display.

const whole = new Intl.NumberFormat("en");
const clock = new Intl.DateTimeFormat(undefined, { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" });
const day = new Intl.DateTimeFormat(undefined, { dateStyle: "medium", timeStyle: "medium" });

export const number = (value) => (value === null || value === undefined ? "–" : whole.format(value));

export const time = (seconds) => clock.format(seconds * 1000);

export const date = (seconds) => day.format(seconds * 1000);

export function duration(seconds) {
  if (seconds < 0.095) return `${Math.round(Math.max(0, seconds) * 1000)} ms`;
  if (seconds < 9.95) return `${seconds.toFixed(seconds % 1 ? 2 : 0)} s`;
  if (seconds < 120) return `${Math.round(seconds)} s`;
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`;
  if (seconds < 172800) return `${Math.round(seconds / 3600)} h`;
  return `${Math.round(seconds / 86400)} days`;
}

export function bytes(value) {
  if (!value) return "–";
  if (value < 1e3) return `${value} B`;
  if (value < 1e6) return `${(value / 1e3).toFixed(1)} kB`;
  return value < 1e9 ? `${Math.round(value / 1e6)} MB` : `${(value / 1e9).toFixed(1)} GB`;
}

export const share = (part, all) => (all ? `${((100 * part) / all).toFixed(part && part * 10 < all ? 1 : 0)} %` : "–");

export const short = (hash) => (hash && hash.length > 20 ? `${hash.slice(0, 8)}…${hash.slice(-4)}` : hash || "–");

// Formats an amount in its smallest unit, a string of decimal digits. Uses no floating point, so it is exact.
export function units(amount, decimals) {
  const digits = amount.padStart(decimals + 1, "0");
  const rest = digits.slice(digits.length - decimals).replace(/0+$/, "");
  return `${number(BigInt(digits.slice(0, digits.length - decimals)))}${rest ? "." + rest : ""}`;
}

export function ether(wei) {
  const text = units(wei, 18);
  return /^0\.\d{13}/.test(text) ? `${number(BigInt(wei))} wei` : `${text} ether`;
}

// "Geth/v1.17.10-stable/linux-amd64/go1.26.8" is "Geth 1.17.10".
export function version(client) {
  const [name, release] = (client || "").split("/");
  return release ? `${name} ${release.replace(/^v/, "").split("-")[0]}` : name || "–";
}

export const count = (many, one) => `${number(many)} ${one}${many === 1 ? "" : "s"}`;
