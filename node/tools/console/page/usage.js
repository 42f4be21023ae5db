// The treemap of the space, and the tables of space and load.
import { byId, bytes, choices, duration, every, get, html, number, plural, show, table } from "./dom.js";
import { openKey, openPrefix } from "./keys.js";

const ROWS = 6;
const TILES = 40;
// The usage has only this many bytes of a key.
const KEY_BYTES_MAX = 256;
const ORDERS = { requests: "requests_per_second", bytes: "bytes_per_second", time: "seconds_per_second" };

let order = "requests";
let latest = {};

every(2000, async () => {
  latest = await get("usage");
  const { space, load, missing, scan_percent: percent } = latest;
  show("usage-error");
  show("space-note", [
    space && `at revision ${space.revision}, ${space.age_seconds} s ago`,
    space && (space.has_history ? "the shaded part is history" : "without history"),
    percent !== null && `scanning, ${percent} %`,
  ].filter(Boolean).join(" · "));
  show("treemap", space && treemap(space.prefixes));
  show("space", space && spaceTables(space));
  show("load-note", [load && `of the last ${Math.round(load.seconds)} s, with this console's own Status, Report, MemberList and Usage`, ...missing].filter(Boolean).join(" · "));
  showLoad();
}, (error) => {
  show("usage-error", error.message);
  for (const id of ["space-note", "treemap", "space", "order", "load-note", "load"]) show(id);
});

function showLoad() {
  const { load, watchers } = latest;
  show("order", load && choices(Object.keys(ORDERS), order, (chosen) => {
    order = chosen;
    showLoad();
  }));
  show("load", load && loadTables(load, watchers));
}

const name = (text) => html("span", { class: "name", title: text }, text);
const link = (text, open) => html("button", { class: "link", title: text, onclick: () => open(text) }, text);
// Other names, such as "(other)", are not prefixes.
const browse = (prefix) => openPrefix(prefix.endsWith("/") ? prefix : "");
const isCut = (key) => new TextEncoder().encode(key.replace(/\\x[0-9a-f]{2}/g, "x")).length >= KEY_BYTES_MAX;
const inspect = (key) => (isCut(key) ? openPrefix(key) : openKey(key));
const top = (head, rows, cells) => rows.length > 0 && table(head, rows.slice(0, ROWS).map(cells));

function spaceTables(space) {
  return [
    top(["Prefix", "Keys", "Live", "History"], space.prefixes, (row) =>
      [link(row.prefix, browse), number(row.keys), bytes(row.live_bytes), space.has_history ? bytes(row.history_bytes) : "–"]),
    top(["Largest keys", "Size"], space.largest_keys, (row) => [link(row.key, inspect), bytes(row.amount)]),
    top(["Most revisions", "Old revisions"], space.most_revisions, (row) => [link(row.key, inspect), number(row.amount)]),
  ];
}

function loadTables(load, watchers) {
  const sorted = (rows) => rows.toSorted((a, b) => b[ORDERS[order]] - a[ORDERS[order]]);
  const rates = (title, rows, label) => top([title, "Req/s", "Bytes/s", "Mean time", "Time/s"], sorted(rows), (row) => [
    label(row.name),
    number(row.requests_per_second),
    bytes(row.bytes_per_second),
    duration(row.seconds_per_second / row.requests_per_second),
    duration(row.seconds_per_second),
  ]);
  return [
    rates("Client, method and prefix", load.flows, name),
    rates("Client", load.clients, name),
    rates("Prefix", load.prefixes, (text) => link(text, browse)),
    rates("Key", load.keys, (text) => link(text, inspect)),
    rates("Method", load.methods, name),
    top(["Watching client", "Watchers", "Lagging", "Behind"], watchers, (row) =>
      [name(row.client), number(row.watchers), number(row.lagging), number(row.revisions_behind)]),
  ];
}

const size = (row) => row.live_bytes + row.history_bytes;
const sum = (rows, of = size) => rows.reduce((total, row) => total + of(row), 0);

function treemap(prefixes) {
  const [rows, rest] = [prefixes.slice(0, TILES), prefixes.slice(TILES)];
  const total = (field) => sum(rest, (row) => row[field]);
  if (rest.length) rows.push({ prefix: `(${rest.length} more)`, keys: total("keys"), live_bytes: total("live_bytes"), history_bytes: total("history_bytes") });
  // The element has no size while it is empty.
  const box = { width: byId("space").clientWidth, height: 220 };
  return rows.length > 0 && split(rows, 0, 0, box.width, box.height).map(([row, x, y, width, height]) => {
    const title = `${row.prefix}: ${plural(row.keys, "key")}, ${bytes(row.live_bytes)} live, ${bytes(row.history_bytes)} history`;
    const label = width > 60 && height > 44 && [html("b", {}, row.prefix.replace(/^\/registry\/(.)/, "$1")), html("span", {}, bytes(size(row)))];
    const tile = html("button", { title, onclick: () => browse(row.prefix) }, label);
    Object.assign(tile.style, { left: `${(100 * x) / box.width}%`, top: `${y}px`, width: `${(100 * width) / box.width}%`, height: `${height}px` });
    tile.style.setProperty("--hue", (215 + 47 * rows.indexOf(row)) % 360);
    tile.style.setProperty("--history", `${(100 * row.history_bytes) / size(row)}%`);
    return tile;
  });
}

// Cuts the longer side between two groups of rows with about the same size.
function split(rows, x, y, width, height) {
  if (rows.length === 1) return [[rows[0], x, y, width, height]];
  let count = 1;
  while (count < rows.length - 1 && sum(rows.slice(0, count + 1)) <= sum(rows) / 2) count++;
  const [first, second] = [rows.slice(0, count), rows.slice(count)];
  const share = sum(first) / sum(rows);
  return width > height
    ? [...split(first, x, y, width * share, height), ...split(second, x + width * share, y, width * (1 - share), height)]
    : [...split(first, x, y, width, height * share), ...split(second, x, y + height * share, width, height * (1 - share))];
}
