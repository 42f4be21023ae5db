// The address is the state of the page: `#TOKEN&view=keys&prefix=/app/&key=/app/a&revision=7`.
// Everything that the user chooses is a link, so Back, a reload and a new tab need no code.
import { html } from "./dom.js";

export function place() {
  const [token, ...pairs] = location.hash.slice(1).split("&");
  return { ...Object.fromEntries(new URLSearchParams(pairs.join("&"))), token };
}

// The present address with some changes. An empty value removes a parameter.
export function address(changes) {
  const { token, ...rest } = { ...place(), ...changes };
  const pairs = String(new URLSearchParams(Object.entries(rest).filter(([, value]) => value)));
  return `#${[token, pairs.replaceAll("%2F", "/")].filter(Boolean).join("&")}`;
}

export const link = (changes, ...children) => html("a", { href: address(changes) }, children);

export const folderOf = (key) => key.slice(0, key.lastIndexOf("/") + 1);

// The changes of the address that open a folder, or a key at a revision.
export const toFolder = (prefix) => ({ view: "keys", prefix, from: "" });
export const toKey = (key, revision = "") => ({ view: "keys", key, revision, until: "", base: "", format: "", whole: "" });

// Links that set one parameter, from its values by their labels.
export const choices = (parameter, values, chosen = place()[parameter] ?? "") =>
  Object.entries(values).map(([label, value]) =>
    html("a", { class: "choice", "data-key": label, href: address({ [parameter]: value }), "aria-current": value === chosen }, label));
