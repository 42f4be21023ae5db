// The picture of the cluster, the members, and the findings of `explain`.
import { byId, command, html, note, show, svg, table } from "./dom.js";
import { setHealth } from "./plots.js";
import { Rejection, Silence, get, poll, reload } from "./poll.js";
import { bytes, duration, number, plural, stamp } from "./text.js";

// The findings about this console's access, with their verdicts.
const DENIALS = {
  user_required: "Auth is enabled, and no user was given",
  login_rejected: "The user or the password is wrong",
  login_failed: "The login has failed",
  token_rejected: "The token is not accepted",
  permission_denied: "The user lacks the role root",
  tls_mismatch: "The TLS settings do not match",
};

// The console has this answer ready, so a longer wait means that the connection hangs.
const ANSWER_MS = 3000;

// The console observes the cluster every second, and a member that hangs delays that by a few more.
const REPORT_AGE_MAX_MS = 8000;

let answeredAt;
let isConnected = true;

poll("verdict", { inputs: () => true, load, draw, pauseMs: 400, ageMaxMs: ANSWER_MS + 2000, outdated });

async function load(_, signal) {
  const seen = await get("cluster", {}, AbortSignal.any([signal, AbortSignal.timeout(ANSWER_MS)]));
  if (seen.age_ms > REPORT_AGE_MAX_MS) throw new Silence("the console has no recent report of the cluster; its process may have been paused");
  answeredAt = Date.now();
  if (!isConnected) reload("plots", "usage", "folder", "deleted", "changes", "value");
  isConnected = true;
  return seen;
}

// Old health is not dimmed but removed: somebody might restart a member because of it.
function outdated(error) {
  isConnected = false;
  verdict("critical", error instanceof Rejection ? "No access" : `Not connected${answeredAt ? `; this page is from ${stamp(answeredAt)}` : ""}`);
  for (const id of ["identity", "cluster-error", "picture", "members", "findings", "events"]) show(id);
}

function draw(seen) {
  if (!seen?.report) return;
  const { report, health, error } = seen;
  const cluster = report.clusters[0];
  const denial = report.findings.find((finding) => finding.code in DENIALS);
  // A member that denies its status may be healthy.
  const isHidden = denial && (!cluster || report.restricted.length);
  verdict(...(isHidden ? [report.findings[0].severity, DENIALS[denial.code]] : summary(cluster, report.findings)));
  show("cluster-error", !denial && error);
  show("identity", cluster && `cluster ${cluster.cluster_id} · term ${cluster.term} · read-only`);
  show("picture", cluster && picture(cluster, health));
  show("members", cluster && members(cluster));
  show("findings", report.findings.length ? report.findings.map(finding) : !error && html("p", { class: "good" }, "Nothing looks wrong."));
  const quotas = (cluster?.members ?? []).map((member) => member.answer?.quota_bytes).filter((quota) => quota > 0);
  setHealth(health, quotas.length ? Math.min(...quotas) : 0);
}

function verdict(severity, text) {
  byId("verdict").className = `badge ${severity}`;
  show("verdict", text);
}

function summary(cluster, findings) {
  if (!cluster) return ["critical", "No member answers"];
  const { quorum, failures_tolerated: spare, alarms } = cluster;
  const voters = `${quorum.healthy.length} of ${plural(quorum.voters, "voter")} healthy`;
  if (quorum.healthy.length < quorum.needed) return ["critical", `No quorum: ${voters}`];
  if (findings.some((finding) => finding.code === "nothing_commits")) return ["critical", "No write commits"];
  if (!cluster.can_commit) return ["critical", `No leader: ${voters}`];
  if (alarms.length) return ["critical", `${alarms[0].alarm}: writes are rejected`];
  const warning = findings.find((finding) => finding.code === "member_warning");
  const margin = `${voters}, ${spare || "none"} may fail`;
  return [spare && !warning ? "good" : "warning", warning ? `${margin}; ${warning.cause}` : margin];
}

const nameOf = (member) => member.name || member.id;
const roleOf = (cluster, member) => (member.answer && member.id === cluster.leader ? "leader" : member.role);
const sorted = (cluster) => cluster.members.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }));

function picture(cluster, health) {
  const all = sorted(cluster);
  const radius = all.length > 1 ? Math.max(88, all.length * 16) : 0;
  const nodes = all.map((member, index) => {
    const angle = (2 * Math.PI * index) / all.length;
    return { member, x: 1.3 * radius * Math.sin(angle), y: -radius * Math.cos(angle) };
  });
  const roundTrip = (from, to) => health.members.find(({ id }) => id === from.id)?.activity?.round_trip_seconds[to.id];
  const edges = nodes.flatMap((a, index) => nodes.slice(index + 1).map((b) => {
    const seen = [[a, b], [b, a]].map(([from, to]) => from.member.answer?.connected?.includes(to.member.id));
    const state = seen.includes(false) ? "down" : seen.includes(true) ? "up" : "unknown";
    const times = [[a, b], [b, a]].map(([from, to]) => roundTrip(from.member, to.member)).filter((time) => time !== undefined);
    const time = state === "up" && times.length > 0 && duration(Math.max(...times));
    return svg("g", {},
      svg("title", {}, `${nameOf(a.member)} to ${nameOf(b.member)}: ${time ? `round trip ${time}` : state}`),
      svg("line", { class: `edge ${state}`, x1: a.x, y1: a.y, x2: b.x, y2: b.y }),
      time && svg("text", { class: "round-trip", x: (a.x + b.x) / 2, y: (a.y + b.y) / 2 + 4 }, time));
  }));
  const circles = nodes.map(({ member, x, y }) => {
    const [name, role] = [nameOf(member), roleOf(cluster, member)];
    return svg("g", { class: `node ${role} ${member.healthy ? "up" : "down"}`, transform: `translate(${x} ${y})` },
      svg("title", {}, name),
      svg("circle", { r: 35 }),
      svg("text", { y: -1 }, name.length > 9 ? `…${name.slice(-8)}` : name),
      svg("text", { y: 13, class: "role" }, member.answer ? (member.answer.withdrawn ? "withdrawn" : role) : "no answer"));
  });
  const [width, height] = [1.3 * radius + 60, Math.max(...nodes.map((node) => node.y)) + radius + 80];
  const viewBox = `${-width} ${-radius - 40} ${2 * width} ${height}`;
  return svg("svg", { viewBox, role: "img", "aria-label": "Members and their links" }, edges, circles);
}

function members(cluster) {
  const named = (id) => cluster.members.find((member) => member.id === id)?.name || id;
  return table(["Name", "Role", "Health", "May restart", "Behind", "Database", "Version"], sorted(cluster).map((member) => {
    const { answer } = member;
    const step = cluster.steps.find((step) => step.step === "restart" && step.member === member.id);
    // The rule lets an unhealthy member stop, but in an outage it may still serve reads and leases.
    const isRisky = step?.answer === "allow" && !cluster.can_commit;
    const [severity, word] = { allow: ["good", "yes"], warn: ["warning", "with care"] }[isRisky ? "warn" : step?.answer] ?? ["critical", "no"];
    const reason = isRisky ? "no write commits; follow the findings first" : step?.reason?.replace(/\b[0-9a-f]{8,16}\b/g, named);
    return [
      html("b", { title: member.id, class: member.healthy ? "" : "critical" }, nameOf(member)),
      roleOf(cluster, member),
      html("span", { class: `health ${member.health === "healthy" ? "good" : member.healthy ? "warning" : "critical"}` }, member.health),
      [html("span", { class: severity }, word), word !== "yes" && reason && html("div", { class: "reason" }, note(reason))],
      answer ? number(member.behind) : "–",
      answer ? bytes(answer.database_bytes) : "–",
      answer ? `${answer.program ?? ""} ${answer.program_version ?? answer.version}` : "–",
    ];
  }));
}

// A remedy has its commands between backticks.
function finding({ code, member, severity, message, remedy }) {
  return html("div", { class: `finding ${severity}`, "data-key": `${code} ${member}` },
    html("p", {}, html("b", {}, message)),
    html("p", {}, remedy.split("`").map((part, index) => (index % 2 ? command(part) : part))));
}
