// The key browser: a folder, its live changes, and one key with its history.
import { byId, bytes, choices, get, html, note, pause, plural, show } from "./dom.js";

const CHANGES_SHOWN = 50;

// Each is aborted when the user opens something else, so that a late answer is dropped.
let [folder, selection] = [new AbortController(), new AbortController()];
let selected = {};

byId("search").onsubmit = (event) => {
  event.preventDefault();
  list(byId("prefix").value);
};
byId("up").onclick = () => list(byId("prefix").value.replace(/[^/]*\/?$/, ""));
list("");

export function openPrefix(prefix) {
  byId("browser").scrollIntoView();
  list(prefix);
}

export function openKey(key) {
  load({ key, reveal: false }).then(() => byId("value").scrollIntoView({ block: "nearest" }));
}

function list(prefix) {
  folder.abort();
  folder = new AbortController();
  byId("prefix").value = prefix;
  for (const id of ["entries", "keys-error"]) show(id);
  page(prefix, "", folder.signal);
  follow(prefix, folder.signal);
}

function row(text, onclick, remark) {
  return html("div", {}, html("button", { class: "link", onclick }, text), note(remark));
}

async function page(prefix, from, signal) {
  try {
    const { entries, next } = await get("keys", { prefix, from }, signal);
    const start = prefix.lastIndexOf("/") + 1;
    byId("entries").append(...entries.map(({ key, keys }) => keys === undefined
      ? row(key.slice(start) || key, () => openKey(key))
      : row(key.slice(start), () => list(key), plural(keys, "key"))));
    if (!entries.length && !from) show("entries", note("No key has this prefix."));
    const more = (event) => {
      event.target.remove();
      page(prefix, next, signal);
    };
    if (next) byId("entries").append(html("button", { onclick: more }, "More"));
  } catch (error) {
    if (!signal.aborted) show("keys-error", error.message);
  }
}

async function follow(prefix, signal) {
  let [after, recent] = ["", []];
  for (; !signal.aborted; await pause(1000)) {
    if (document.hidden) continue;
    try {
      const { revision, changes, skipped } = await get("changes", { prefix, after }, signal);
      [after, recent] = [revision, [...changes, ...recent].slice(0, CHANGES_SHOWN)];
      const rows = recent.map(({ key, deleted, revision }) => row(key, () => openKey(key), `${deleted ? "delete" : "put"} at ${revision}`));
      show("changes", skipped ? [note("The store is busy; some changes are not listed."), ...rows] : rows.length ? rows : note("None yet."));
      if (selected.key !== undefined && (skipped || changes.some(({ key }) => key === selected.key))) load(selected);
    } catch (error) {
      if (!signal.aborted) show("changes", note(error.message));
    }
  }
}

async function load(wanted) {
  selection.abort();
  const { signal } = (selection = new AbortController());
  selected = wanted;
  try {
    render(await get("key", { key: wanted.key, reveal: wanted.reveal }, signal));
  } catch (error) {
    if (!signal.aborted) show("value", html("p", { class: "error" }, error.message));
  }
}

function render(found) {
  const [{ versions, lease }, { key }] = [found, selected];
  const [latest] = versions;
  const title = html("p", { class: "name" }, html("b", {}, key));
  const draw = (...nodes) => byId("value").replaceChildren(html("div", {}, title, nodes));
  if (!latest) return draw(note("This key does not exist."));
  const { object } = latest;
  const facts = html("p", { class: "note" }, [
    object && `${object.kind} ${[object.namespace, object.name].filter(Boolean).join("/")}`,
    bytes(latest.bytes),
    `version ${latest.version} at revision ${latest.revision}`,
    lease ? `lease ${lease.id}, ${lease.ttl ?? "?"} s left` : "no lease",
    latest.cut && "only the start is shown",
  ].filter(Boolean).join(" · "));
  if (latest.hidden) return draw(facts, html("button", { onclick: () => load({ key, reveal: true }) }, "Show this Secret"));
  const formats = ["json", "fields", "text", "hex"].filter((format) => latest[format] !== null);
  const format = formats.includes(selected.format) ? selected.format : formats[0];
  const choose = (chosen) => {
    selected.format = chosen;
    render(found);
  };
  const text = (version) => version[format] ?? version.text ?? "(a hidden Secret)";
  const history = versions.slice(1).map((older, index) => html("details", index ? {} : { open: "" },
    html("summary", {}, `revision ${older.revision} to ${versions[index].revision}`),
    html("pre", {}, difference(text(older), text(versions[index])))));
  draw(facts,
    html("div", { class: "buttons" }, choices(formats, format, choose)),
    html("pre", {}, text(latest)),
    html("h3", {}, "History"),
    history.length ? history : note("No older revision is stored."));
}

// The lines that only one side has, or all between the first and the last change if lines have only moved.
function difference(before, after) {
  const [old, fresh] = [before.split("\n"), after.split("\n")];
  while (old.length && old.at(-1) === fresh.at(-1)) [old, fresh].forEach((lines) => lines.pop());
  const same = old.findIndex((line, index) => line !== fresh[index]);
  for (const lines of [fresh, old]) lines.splice(0, same < 0 ? old.length : same);
  const only = (lines, others) => {
    const left = new Map();
    for (const line of others) left.set(line, (left.get(line) ?? 0) + 1);
    return lines.filter((line) => left.set(line, (left.get(line) ?? 0) - 1).get(line) < 0);
  };
  let [removed, added] = [only(old, fresh), only(fresh, old)];
  if (!removed.length && !added.length) [removed, added] = [old, fresh];
  const mark = (lines, sign, style) => lines.length > 0 && html("div", { class: style }, lines.map((line) => `${sign} ${line}`).join("\n"));
  return removed.length + added.length ? [mark(removed, "-", "critical"), mark(added, "+", "good")] : "no difference";
}
