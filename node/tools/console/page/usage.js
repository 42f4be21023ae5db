// The treemap of the space, and the tables of space and load.
import { byId, html, name, note, show, table } from "./dom.js";
import { address, choices, folderOf, link, place, toFolder, toKey } from "./place.js";
import { get, poll } from "./poll.js";
import { bytes, duration, number, plural } from "./text.js";

const ROWS = 6;
const TILES = 40;
// The usage has only this many bytes of a key.
const KEY_BYTES_MAX = 256;
const ORDERS = { requests: "requests_per_second", bytes: "bytes_per_second", time: "seconds_per_second" };

// A transaction counts as a write, which it is for Kubernetes.
const WRITES = ["Put", "Txn", "DeleteRange"];
const READS = ["Range", "RangeStream", "WatchCreate"];
// The console sends these every second, and would lead the tables of a quiet cluster.
const MONITORING = ["Status", "MemberList", "Report", "Usage"];

poll("usage", {
  inputs: ({ view, window }) => view !== "keys" && { window },
  load: (inputs, signal) => get("usage", inputs, signal),
  // A member that hangs delays each answer by seconds.
  ageMaxMs: 12_000,
  draw(usage) {
    const { space, load, watchers, missing = [], scan_percent: percent = null } = usage ?? {};
    show("space-note", [
      space && `at revision ${space.revision}, ${space.age_seconds} s ago`,
      space && (space.has_history ? "the shaded part is history" : "without history"),
      percent !== null && `scanning, ${percent} %`,
    ].filter(Boolean).join(" · "));
    show("treemap", space && treemap(space.prefixes));
    show("space", space && spaceTables(space));
    show("load-note", [load && `of the last ${Math.round(load.seconds)} s`, ...missing].filter(Boolean).join(" · "));
    show("load-choices", load && [
      ["Period", choices("window", { "10 s": "10", "1 minute": "60", "5 minutes": "" })],
      ["Sort by", choices("order", { requests: "", bytes: "bytes", time: "time" })],
      ["Rows", choices("rows", { [ROWS]: "", 30: "30" })],
    ].map(([label, links]) => html("span", { class: "choices" }, note(label), links)));
    show("load", load && loadTables(load, watchers));
  },
});

// Other names, such as "(other)", are not prefixes.
const browse = (prefix) => ({ ...toKey(""), ...toFolder(prefix.endsWith("/") ? prefix : ""), at: "" });
const prefixLink = (prefix) => (prefix.endsWith("/") ? link(browse(prefix), name(prefix)) : html("span", {}, prefix));
const isCut = (key) => new TextEncoder().encode(key.replace(/\\x[0-9a-f]{2}/g, "x")).length >= KEY_BYTES_MAX;
const keyLink = (key) => link({ ...browse(folderOf(key)), ...(isCut(key) ? toFolder(key) : toKey(key)) }, name(key));
const top = (head, rows, cells) => rows.length > 0 && table(head, rows.slice(0, Number(place().rows) || ROWS).map(cells));

function spaceTables(space) {
  return [
    top(["Prefix", "Keys", "Live", "History"], space.prefixes, (row) =>
      [prefixLink(row.prefix), number(row.keys), bytes(row.live_bytes), space.has_history ? bytes(row.history_bytes) : "–"]),
    top(["Largest keys", "Size"], space.largest_keys, (row) => [keyLink(row.key), bytes(row.amount)]),
    top(["Most revisions", "Old revisions"], space.most_revisions, (row) => [keyLink(row.key), number(row.amount)]),
  ];
}

// A flow is named by its client, method and prefix. The first two can be told apart only by the method.
function flowsOf(load) {
  return load.flows.map((flow) => {
    const found = load.methods.map((method) => [flow.name.indexOf(` ${method.name} `), method.name]).filter(([at]) => at >= 0);
    const [at, method] = found.toSorted(([a], [b]) => a - b)[0] ?? [0, ""];
    return { ...flow, method, client: flow.name.slice(0, at), prefix: flow.name.slice(at + method.length + 2) };
  });
}

function sums(flows, part) {
  const total = (rows) => Object.fromEntries(Object.values(ORDERS).map((rate) => [rate, sum(rows, (row) => row[rate])]));
  return [...Map.groupBy(flows, (flow) => flow[part])].map(([name, rows]) => ({ name, ...total(rows) }));
}

function loadTables(load, watchers) {
  const order = ORDERS[place().order] ?? ORDERS.requests;
  const rates = (title, rows, label) => top([title, "Req/s", "Bytes/s", "Bytes", "Mean time", "Time/s"], rows.toSorted((a, b) => b[order] - a[order]), (row) => [
    label(row),
    row.requests_per_second < 0.05 ? "< 0.1" : number(row.requests_per_second),
    bytes(row.bytes_per_second),
    bytes(Math.round(row.bytes_per_second * load.seconds)),
    duration(row.seconds_per_second / row.requests_per_second),
    duration(row.seconds_per_second),
  ]);
  const flows = flowsOf(load).filter((flow) => !MONITORING.includes(flow.method));
  const of = (methods) => flows.filter((flow) => methods.includes(flow.method));
  const flow = (row) => html("span", { class: "name" }, `${row.client} ${row.method} `, prefixLink(row.prefix));
  return [
    rates("Writes", of(WRITES), flow),
    rates("Reads", of(READS), flow),
    rates("Client", sums(flows, "client"), (row) => name(row.name)),
    rates("Prefix", sums(flows, "prefix"), (row) => prefixLink(row.name)),
    rates("Key", load.keys, (row) => keyLink(row.name)),
    rates("Method", load.methods.filter((row) => !MONITORING.includes(row.name)), (row) => name(row.name)),
    rates("Monitoring, also by this console", load.methods.filter((row) => MONITORING.includes(row.name)), (row) => name(row.name)),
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
    const tile = html("a", { title, "aria-label": title, "data-key": row.prefix, href: address(browse(row.prefix)) }, label);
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
