// One key: a value of it, now or in the past, the difference from another, and its history.
import { byId, html, name, note, show } from "./dom.js";
import { extent, undo } from "./past.js";
import { address, choices, link, place, toKey } from "./place.js";
import { Rejection, get, poll, reload } from "./poll.js";
import { bytes, sentence } from "./text.js";

// A compaction changes a history without a change of its key.
const HISTORY_AGE_MAX_MS = 10_000;

// The key whose Secret the user has asked for. It is not in the address, so that no link shows a Secret.
let revealed;
// The key that was loaded last.
let opened;

poll("value", {
  inputs: ({ view, key, revision, base, format, whole, until, depth }) => view === "keys" && { key, revision, base, format, whole, until, depth },
  load,
  pauseMs: 1000,
  draw,
});

async function load(wanted, signal, { cache }) {
  const { key, revision, base, format, whole, until, depth } = wanted;
  if (key !== revealed) revealed = undefined;
  if (!key) return {};
  // Loads again only if `identity` has changed.
  const cached = async (slot, identity, path, parameters) => {
    if (cache[slot]?.identity !== JSON.stringify(identity)) {
      const answer = await get(path, { key, ...parameters }, signal);
      const isFinal = answer.end?.searched?.done !== false;
      cache[slot] = { identity: isFinal && JSON.stringify(identity), answer };
    }
    return cache[slot].answer;
  };
  const now = await get("key", { key }, signal);
  const period = [now.revision, Math.floor(Date.now() / HISTORY_AGE_MAX_MS)];
  const latest = await cached("latest", period, "history", { depth }).catch(rejected);
  const history = until ? await cached("older", period, "history", { until, depth }).catch(rejected) : latest;
  const deletion = !now.revision && latest.revisions?.[0]?.deleted ? latest.revisions[0].revision : null;
  // Zero is the latest revision, which is stored even if its number is compacted.
  const at = revision ?? (deletion ? deletion - 1 : 0);
  const parameters = { revision: at, base: base === "current" && now.revision ? now.store.revision : 0, format, whole, reveal: revealed === key };
  const identity = [at, parameters.reveal, now.revision];
  const value = (at || now.revision) && await cached("value", identity, "value", parameters).catch(rejected);
  const lease = value?.lease && await get("lease", { id: value.lease }, signal);
  return { key, now, history, deletion, value, lease, store: now.store };
}

// The other parts of a key can be shown without this one.
function rejected(error) {
  if (error instanceof Rejection) return { error: error.message };
  throw error;
}

function draw(found) {
  if (!found?.key) {
    opened = undefined;
    return show("value", found && note("Select a key."));
  }
  const { key, value, history } = found;
  show("value", html("div", { "data-key": key },
    html("p", {}, html("b", {}, name(key))),
    html("p", { id: "state", "data-key": "state" }, state(found)),
    html("div", { "data-key": "value" }, value?.error ? failure(value) : value && shown(found)),
    html("h3", {}, "History"),
    history.error ? failure(history) : revisions(found)));
  // On a narrow screen, or far down in a list, the user would not see that something has opened.
  const { top } = byId("key").getBoundingClientRect();
  if (opened !== key && (top < 0 || top > innerHeight / 2)) byId("key").scrollIntoView();
  opened = key;
}

const failure = ({ error }) => html("p", { class: "error" }, sentence(error));
const badge = (severity, text) => html("span", { class: `badge ${severity}` }, text);
// The key can have been written between the requests for its state and for its value.
const isLatest = ({ now, value }) => now.revision && value.revision >= now.revision;

function state(found) {
  const { key, now, deletion, value } = found;
  if (!now.revision) return badge("critical", deletion ? `Deleted at revision ${deletion}` : "This key does not exist");
  if (value.error || !isLatest(found)) {
    return [!value.error && badge("warning", "Old value"), ` The key was last written at revision ${now.revision}. `, link(toKey(key), "Show the current value")];
  }
  return now.store.confirmed ? badge("good latest", "Current value") : badge("warning", "Last value that this member has");
}

function shown(found) {
  const { key, now, value, lease } = found;
  const { object } = value;
  const isPast = !isLatest(found);
  const reveal = () => {
    revealed = key;
    reload("value");
  };
  const facts = [
    object && `${object.kind} ${[object.namespace, object.name].filter(Boolean).join("/")}`,
    bytes(value.bytes),
    `version ${value.version}, written at revision ${value.revision}`,
    isPast ? value.lease && "had a lease" : lease ? `lease ${value.lease}, ${lease.ttl ?? "?"} s left` : "no lease",
  ];
  return [
    html("p", { class: "note", id: "facts" }, facts.filter(Boolean).join(" · ")),
    value.hidden ? html("button", { onclick: reveal }, "Show this Secret") : [
      html("div", { class: "buttons" }, choices("format", Object.fromEntries(value.formats.map((format) => [format, format])), value.format)),
      html("pre", { id: "text", "data-key": `${value.format} ${place().revision}`, tabindex: 0 }, value.text || note("The value is empty.")),
      value.cut && html("p", { class: "note", "data-key": "cut" }, "This is only the start. ", link({ whole: true }, "Show the whole value")),
    ],
    isPast && lease?.ttl < 0 ? html("p", { class: "note" }, "The lease of this value has ended, so an undo does not write it back.")
    : isPast && ["Pod", "Event"].includes(object?.kind) ? html("p", { class: "note" }, "An undo does not write Pods and Events back.")
    : isPast && undo(now.revision ? "This writes this value back:" : "This restores the key with this value:", value.undo[now.revision ? "overwritten" : "deleted"]),
    !value.hidden && difference(value, isPast && now.revision),
  ];
}

function difference({ difference: found, no_base: lack, format, revision }, hasNewer) {
  const part = ([kind, text]) => (kind === "same" ? text : html(kind === "changed" ? "mark" : "i", {}, text));
  const row = ({ sign, parts }) => html("div", { class: { "-": "removed", "+": "added" }[sign] }, sign === "@" ? "" : `${sign} `, parts.map(part));
  const remark = found
    ? [!found.rows.length && "The two values are equal.", found.format && found.format !== format && `Compared as ${found.format}.`, found.cut && "The difference is too long, and only its start is shown."]
    : [lack === "absent" ? `The key was created at revision ${revision}.` : "The value before this one is compacted."];
  return html("div", { id: "difference", "data-key": "difference" },
    html("h3", {}, found ? `Difference from revision ${found.from} to ${found.to} ` : "Difference ",
      hasNewer && html("span", { class: "choices" }, choices("base", { "from the value before": "", "to the current value": "current" }))),
    found?.rows.length > 0 && html("pre", { tabindex: 0 }, found.rows.map(row)),
    note(remark.filter(Boolean).join(" ")));
}

function revisions({ history: { revisions: rows, end }, value, now }) {
  const row = ({ revision, stored_at: storedAt, version, deleted }) =>
    html("div", { "data-key": revision, "aria-current": revision === value?.revision },
      deleted ? html("span", {}, `revision ${revision}`) : link({ revision: storedAt ?? revision }, `revision ${revision}`),
      deleted ? html("span", { class: "note critical" }, "deleted") : note(version === 1 ? "created" : `version ${version}`, revision === now.revision && ", latest"));
  return [
    html("div", { id: "history", class: "list", "data-key": "history" }, rows.map(row)),
    html("p", { class: "note pages", "data-key": "end" },
      place().until && html("a", { "data-key": "latest", href: address({ until: "" }) }, "Latest revisions"),
      end.older && link({ until: end.older }, "Older revisions"),
      end.compacted && note("Older revisions are compacted."),
      end.searched && note(end.searched.done && end.searched.deeper && "No earlier deletion was found. ", extent(end.searched))),
  ];
}
