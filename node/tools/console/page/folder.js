// A folder, now or at a past revision, and its live changes.
import { byId, html, name, note, show } from "./dom.js";
import { address, folderOf, link, place, toFolder, toKey } from "./place.js";
import { get, poll } from "./poll.js";
import { number, plural } from "./text.js";

const CHANGES_SHOWN = 50;

// etcd counts keys one by one. A slower listing is repeated only after a change, and after a pause of
// so many times its duration.
const SLOW_MS = 100;
const PAUSE_FACTOR = 20;

function onSubmit(id, changes) {
  byId(id).onsubmit = (event) => {
    event.preventDefault();
    location.hash = address(changes());
  };
}
onSubmit("search", () => ({ ...toFolder(byId("prefix").value), at: byId("at").value }));
onSubmit("jump", () => ({ from: byId("from").value && folderOf(place().prefix ?? "") + byId("from").value }));

// Only a new address overwrites what the user has typed.
function fillForms() {
  const { prefix = "", at = "", from = "" } = place();
  byId("prefix").value = prefix;
  byId("at").value = at;
  byId("from").value = from.slice(folderOf(prefix).length).replace(/\\x00$/, "");
  const steps = prefix.match(/[^/]*\/|[^/]+/g) ?? [];
  const step = (text, index) => link(toFolder(steps.slice(0, index + 1).join("")), name(text));
  show("path", link(toFolder(""), "All keys"), steps.map(step));
}
addEventListener("hashchange", fillForms);
fillForms();

poll("folder", {
  inputs: ({ view, prefix = "", from, at }) => view === "keys" && { prefix, from, at },
  async load(inputs, signal, memory) {
    const { cache } = memory;
    if (cache.isListed && memory.page.took_ms > SLOW_MS) {
      if (!memory.hasChanged) {
        const { revision, changes, skipped, store } = await get("changes", { prefix: inputs.prefix, after: memory.after }, signal);
        Object.assign(memory, { after: revision, hasChanged: skipped || changes.length > 0 || revision < memory.after });
        if (!memory.hasChanged) return { ...memory.page, store };
      }
      if (Date.now() < memory.listedAt + PAUSE_FACTOR * memory.page.took_ms) return;
    }
    const page = { ...(await get("keys", inputs, signal)), ...inputs };
    if (!memory.page) byId("entries").scrollTop = 0;
    Object.assign(memory, { page, after: page.store.revision, hasChanged: false, listedAt: Date.now() });
    cache.isListed = true;
    return page;
  },
  draw(page) {
    show("summary", page && summary(page));
    show("entries", page?.entries.map((entry) => row(entry, page)));
    show("pages", page?.from && link({ from: "" }, "First page"), page?.next && html("a", { "data-key": "next", href: address({ from: page.next }) }, "Next page"));
    byId("jump").hidden = !page?.next && !page?.from;
  },
});

function summary({ at, keys, keys_before: before, entries, next, from }) {
  const shown = entries.reduce((sum, entry) => sum + (entry.keys ?? 1), 0);
  const part = shown ? `Keys ${number(before + 1)} to ${number(before + shown)}` : "No further key";
  const count = keys === 0 ? `No key ${at ? "had" : "has"} this prefix` : next || from ? `${part} of ${number(keys)}` : plural(keys, "key");
  if (!at) return note(`${count}.`);
  return html("span", { class: "past" }, `The past: revision ${at}. ${count}. `, link({ at: "" }, "Show the present"));
}

function row({ key, keys, keys_now: keysNow, since }, { prefix, at }) {
  const text = name(key.slice(folderOf(prefix).length) || key);
  const remark = keys === undefined
    ? since && since !== "unchanged" && html("span", { class: `note ${since === "deleted" ? "critical" : "warning"}` }, `${since} since`)
    : note(plural(keys, "key"), at && keysNow !== keys && `, now ${number(keysNow)}`);
  const isSelected = keys === undefined && key === place().key;
  return html("div", { "data-key": key, "aria-current": isSelected }, link(keys === undefined ? toKey(key, at) : toFolder(key), text), remark);
}

poll("changes", {
  inputs: ({ view, prefix = "" }) => view === "keys" && { prefix },
  async load({ prefix }, signal, memory) {
    const { revision, changes, skipped, unfinished, store } = await get("changes", { prefix, after: memory.after }, signal);
    // The mark stands where changes are missing: after those that were returned, or before them.
    const gap = skipped ? [{ gap: revision }] : [];
    const all = [...(unfinished ? [...gap, ...changes] : [...changes, ...gap]), ...(memory.rows ?? [])];
    memory.isCut ||= all.length > CHANGES_SHOWN;
    return { ...Object.assign(memory, { after: revision, rows: all.slice(0, CHANGES_SHOWN) }), store };
  },
  pauseMs: 1000,
  draw(seen) {
    const change = ({ gap, key, deleted, revision }) => (gap
      ? html("div", { "data-key": gap }, note("Some changes are not listed here."))
      : html("div", { "data-key": `${revision} ${key}` }, link(toKey(key, deleted ? "" : revision), name(key)), note(`${deleted ? "deleted" : "put"} at ${revision}`)));
    show("changes-note", seen?.isCut && `only the latest ${CHANGES_SHOWN}`);
    show("changes", seen && (seen.rows.length ? seen.rows.map(change) : note("None since this folder was opened.")));
  },
});
