// What all parts of the page share. Text from the cluster only ever becomes text nodes.

export const byId = (id) => document.getElementById(id);

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") node.onclick = value;
    else node.setAttribute(name, value);
  }
  node.append(...children.flat(2).filter((child) => child || child === 0));
  return node;
}

export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

export const note = (text) => html("span", { class: "note" }, text);

// Replaces the content of an element only if it differs, so that selection and focus stay.
export function show(id, ...children) {
  const fresh = fill(byId(id).cloneNode(), {}, children);
  if (!fresh.isEqualNode(byId(id))) byId(id).replaceChildren(...fresh.childNodes);
}

export const table = (head, rows) =>
  html("table", {},
    html("tr", {}, head.map((cell) => html("th", {}, cell))),
    rows.map((row) => html("tr", {}, row.map((cell) => html("td", {}, cell)))));

// Buttons of which one is pressed.
export const choices = (names, chosen, choose) =>
  names.map((name) => html("button", { "aria-pressed": name === chosen, onclick: () => choose(name) }, name));

// Longer than the console waits for a member.
const ANSWER_MS = 60_000;

// The signal must also end the body, or a connection that hangs would leave old data on the page.
export async function get(path, parameters = {}, signal = undefined) {
  const query = Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(value)}`);
  const headers = { authorization: `Bearer ${location.hash.slice(1)}` };
  const signals = [AbortSignal.timeout(ANSWER_MS), signal].filter(Boolean);
  const [response, body] = await fetch(`api/${path}?${query.join("&")}`, { headers, signal: AbortSignal.any(signals) })
    .then(async (response) => [response, await response.json()])
    .catch(() => {
      throw new Error("the console does not answer; check its tunnel, or start it again and open its new address");
    });
  if (!response.ok) throw new Error(body.error);
  return body;
}

export const pause = (ms) => new Promise((resolve) => setTimeout(resolve, ms));

// A hidden page causes no scans.
export async function every(ms, work, failed) {
  for (;; await pause(ms)) if (!document.hidden) await work().catch(failed);
}

export const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 });

export const plural = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(value, 1)) / 3));
  return `${number(value / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

export function duration(seconds) {
  if (seconds >= 1) return `${number(seconds)} s`;
  return `${seconds < 0.001 ? (seconds * 1000).toFixed(2) : number(seconds * 1000)} ms`;
}
