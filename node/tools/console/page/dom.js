// Builds elements, and updates the page in place. Text from the cluster only ever becomes text nodes.

export const byId = (id) => document.getElementById(id);

function fill(node, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (name === "onclick") node.onclick = value;
    else if (value !== undefined) node.setAttribute(name, value);
  }
  for (const child of children.flat(Infinity)) if (child || child === 0) node.append(child);
  return node;
}

export const html = (tag, attributes, ...children) => fill(document.createElement(tag), attributes, children);

export const svg = (tag, attributes, ...children) =>
  fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);

// Sets the content of an element. Nodes that stay keep their focus, scroll position and selection.
export const show = (id, ...children) => morphChildren(byId(id), fill(byId(id).cloneNode(), {}, children));

// A node continues an old one with the same tag and `data-key`; among several, the first.
function morphChildren(parent, fresh) {
  const identity = (node) => `${node.nodeName} ${node.dataset?.key ?? ""}`;
  const old = Map.groupBy(parent.childNodes, identity);
  const wanted = [...fresh.childNodes].map((node) => {
    const kept = old.get(identity(node))?.shift();
    return kept ? morph(kept, node) : node;
  });
  for (const node of [...old.values()].flat()) node.remove();
  // A node that is moved loses the focus, so the others move around that one.
  const pivot = wanted.find((node) => node.contains(document.activeElement));
  let next = parent.firstChild;
  for (const node of wanted) {
    if (node === pivot || node === next) next = node.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function morph(node, fresh) {
  if (node instanceof Text) {
    if (node.data !== fresh.data) node.data = fresh.data;
    return node;
  }
  // The user sets `open`, and the content security policy forbids `style` as an attribute.
  for (const name of new Set([...node.getAttributeNames(), ...fresh.getAttributeNames()])) {
    const value = fresh.getAttribute(name);
    if (name === "open" || value === node.getAttribute(name)) continue;
    if (name === "style") node.style.cssText = value;
    else if (value === null) node.removeAttribute(name);
    else node.setAttribute(name, value);
  }
  node.onclick = fresh.onclick;
  morphChildren(node, fresh);
  return node;
}

export const note = (...children) => html("span", { class: "note" }, children);

// The first cell identifies a row.
export const table = (head, rows) =>
  html("table", { "data-key": head[0] },
    html("tr", {}, head.map((cell) => html("th", {}, cell))),
    rows.map((row) => html("tr", { "data-key": row[0].textContent }, row.map((cell) => html("td", {}, cell)))));

// A key, in which each space can be seen. Other white space is escaped, as the user would type it.
export function name(key) {
  const escaped = (space) => encodeURIComponent(space).toLowerCase().replaceAll("%", "\\x");
  const parts = key.replace(/[^\S ]/g, escaped).split(/( )/);
  return html("span", { class: "name" }, parts.map((part) => (part === " " ? html("span", { class: "space" }, part) : part)));
}

// A line breaks between words, and not after the dashes of a flag.
const words = (text) => text.split(/( )/).map((word) => (word === " " ? word : html("span", {}, word)));

export const command = (text) =>
  [html("code", {}, words(text)), html("button", { class: "copy", onclick: () => navigator.clipboard.writeText(text) }, "Copy")];
