// The keys that were deleted below the prefix, and the commands that bring them back.
import { command, html, name, note, show } from "./dom.js";
import { link, place, toFolder, toKey } from "./place.js";
import { get, poll } from "./poll.js";
import { number, plural } from "./text.js";

poll("deleted", {
  inputs: ({ view, prefix = "", depth }) => view === "keys" && { prefix, depth },
  load: (inputs, signal) => get("deleted", inputs, signal),
  draw: (found) => show("deleted", found && [
    html("div", { class: "list tall" }, found.bursts.map(burst)),
    html("p", { class: "note" },
      found.omitted > 0 && `${plural(found.omitted, "earlier deletion")} not shown; enter a longer prefix. `,
      !found.bursts.length && found.searched.done && "None. ",
      extent(found.searched)),
  ]),
});

// Which part of the history was searched for deletions.
export function extent({ after, done, compacted, full, deeper }) {
  if (!done) return "Searching the history…";
  if (compacted) return `The history before revision ${after} is compacted; only a backup has earlier deletions.`;
  if (full) return `Deletions up to revision ${after} are too many to list; enter a longer prefix.`;
  if (!deeper) return "The whole history was searched.";
  return [`Searched back to revision ${after}. `, link({ depth: deeper }, `Search the last ${number(deeper)} revisions`)];
}

export const undo = (title, text) => html("div", { class: "undo", "data-key": "undo" }, note(title), html("p", {}, command(text)));

// The first key identifies a burst, also while it grows.
function burst({ first, last, count, prefix, keys, stored, undo: how, undo_namespace: howNamespace }) {
  const before = first - 1;
  const when = first === last ? `revision ${first}` : `revisions ${first} to ${last}`;
  const entry = ({ key, revision }) => html("div", { "aria-current": key === place().key }, stored ? link(toKey(key, revision - 1), name(key)) : name(key));
  return html("details", { "data-key": `${first} ${keys[0].key}` },
    html("summary", {}, count > 1 && html("b", {}, plural(count, first === last ? "key" : "deletion"), prefix && `${first === last ? "" : " of keys"} that begin with `), name(prefix), note(` at ${when}`)),
    undo(count > 1 ? `This restores these keys as they were at revision ${before}:` : "This restores the key:", how),
    first < last && html("p", { class: "note" }, "A key that was written after that revision needs its own command; select it."),
    html("p", { class: "note" }, "Before it writes, the command lists what does not return, such as keys whose lease has ended."),
    howNamespace && undo("This key is only the Namespace. This command finds the deletion of all its objects:", howNamespace),
    html("p", { class: "note" }, stored
      ? count > 1 ? "Select a key for its last value." : "Select the key for its last value."
      : "The last values are compacted, so the command needs a backup."),
    html("div", { class: "list" }, keys.map(entry)),
    stored && count > 1 && html("p", {}, link({ ...toFolder(prefix), at: before }, `List ${count > keys.length ? "all" : "them"} at revision ${before}`)));
}
