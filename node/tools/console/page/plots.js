// The plots with a line for each member, and the list of events, which are marks in the plots.
import { html, note, show, svg } from "./dom.js";
import { choices } from "./place.js";
import { get, poll } from "./poll.js";
import { bytes, clock, duration, number, stamp } from "./text.js";

const slowest = (times) => (Object.keys(times).length ? Math.max(...Object.values(times)) : null);

// Title, value, format, and the least height of the scale, so that noise does not look like an outage.
const PLOTS = [
  ["Requests per second", (activity) => activity.requests_per_second, number, 1],
  ["Failed requests per second", (activity) => activity.failed_per_second, number, 1],
  ["Waiting requests", (activity) => activity.waiting, number, 10],
  ["Database size", (activity) => activity.database_bytes, bytes, 1],
  ["Request time, median", (activity) => activity.request_p50_seconds, duration, 0.01],
  ["Request time, 99th percentile", (activity) => activity.request_p99_seconds, duration, 0.01],
  ["Sync time, 99th percentile", (activity) => activity.sync_p99_seconds, duration, 0.01],
  ["Round trip to the slowest peer", (activity) => slowest(activity.round_trip_seconds), duration, 0.01],
];
const COLORS = 7;
const SPAN_MIN_MS = 30_000;

let [points, members, events, quota] = [[], [], [], 0];

poll("plots", {
  inputs: ({ view, range }) => view !== "keys" && { all: range === "all" },
  load: (inputs, signal) => get("plots", inputs, signal),
  pauseMs: 1000,
  draw(loaded) {
    points = loaded ?? [];
    show("range", choices("range", { "5 minutes": "", "since the start": "all" }));
    show("plots", points.length > 0 && PLOTS.map(plot));
  },
});

export function setHealth(health, quotaBytes) {
  [members, events, quota] = [health.members, health.events, quotaBytes];
  const line = ({ unix_ms: time, members: names, text }) => {
    // A finding names its member itself.
    const isNamed = names.length === 1 && text.split(/[\s:,()]+/).includes(names[0]);
    return html("div", { "data-key": `${time} ${text}` },
      html("time", { class: "note" }, stamp(time)),
      html("span", {}, !isNamed && [html("b", {}, names.join(", ") || "cluster"), ": "], text));
  };
  show("events", events.length ? events.map(line) : note("None yet."));
}

function plot([title, of, format, least]) {
  const end = points.at(-1).unix_ms;
  const start = Math.min(points[0].unix_ms, end - SPAN_MIN_MS);
  const x = (ms) => ((100 * (ms - start)) / (end - start)).toFixed(2);
  const series = members.map(({ id }) => points.map((point) => (point.members[id] ? of(point.members[id]) : null)));
  const top = Math.max(least, ...series.flat());
  const line = (values) => values.map((value, index) => {
    if (value === null) return "";
    const at = `${x(points[index].unix_ms)} ${(100 - (100 * value) / top).toFixed(2)}`;
    return (values[index - 1] ?? null) === null ? `M${at}h0` : `L${at}`;
  }).join("");
  const marks = events.filter((event) => event.unix_ms >= start && event.unix_ms <= end);
  const size = Math.max(0, ...series.map((values) => values.at(-1)));
  const scale = format === bytes && quota ? `${number((100 * size) / quota)} % of ${bytes(quota)} quota` : "";
  const color = (index) => `series-${index % COLORS}`;
  return html("figure", {},
    html("h3", {}, title),
    html("div", { class: "axis note" }, html("span", {}, format(top)), scale),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": title },
      svg("path", { class: "mark", d: marks.map((event) => `M${x(event.unix_ms)} 0V100`).join("") }),
      series.map((values, index) => svg("path", { class: color(index), d: line(values) }))),
    html("div", { class: "axis note" }, [start, (start + end) / 2, end].map((ms) => html("time", {}, clock(ms)))),
    html("figcaption", {}, series.map((values, index) =>
      html("span", {}, html("b", { class: color(index) }, members[index].name), ` ${values.at(-1) === null ? "–" : format(values.at(-1))}`))));
}
