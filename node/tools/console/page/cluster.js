// The picture of the cluster, the members, the findings of `explain`, and the plots.
import { byId, bytes, duration, every, get, html, note, number, plural, show, svg, table } from "./dom.js";

// The findings about this console's access, with their verdicts.
const DENIALS = {
  user_required: "Auth is enabled, and no user was given",
  login_rejected: "The user or the password is wrong",
  login_failed: "The login has failed",
  token_rejected: "The token is not accepted",
  permission_denied: "The user lacks the role root",
  tls_mismatch: "The TLS settings do not match",
};

every(400, async () => {
  const { report, error, points } = await get("cluster");
  if (!report) return;
  const cluster = report.clusters[0];
  const denial = report.findings.find((finding) => finding.code in DENIALS);
  // A member that denies its status may be healthy.
  const isHidden = denial && (!cluster || report.restricted.length);
  verdict(...(isHidden ? [report.findings[0].severity, DENIALS[denial.code]] : summary(cluster)));
  show("cluster-error", !denial && error);
  show("identity", cluster && `cluster ${cluster.cluster_id} · term ${cluster.term} · read-only`);
  show("picture", cluster && picture(cluster));
  show("members", cluster && members(cluster));
  show("findings", report.findings.length ? report.findings.map(finding) : !error && html("p", { class: "good" }, "Nothing looks wrong."));
  const quotas = (cluster?.members ?? []).map((member) => member.answer?.quota_bytes).filter((quota) => quota > 0);
  show("plots",
    plot("Requests per second", points, "requests", number),
    plot("Mean request time", points, "latency", duration),
    plot("Mean sync time", points, "sync", duration),
    plot("Database size", points, "database", bytes, quotas.length ? Math.min(...quotas) : 0));
}, (error) => {
  verdict("critical", "Not connected");
  show("cluster-error", error.message);
  for (const id of ["picture", "members", "findings", "plots"]) show(id);
});

function verdict(severity, text) {
  byId("verdict").className = `badge ${severity}`;
  show("verdict", text);
}

function summary(cluster) {
  if (!cluster) return ["critical", "No member answers"];
  const { quorum, failures_tolerated: spare, alarms } = cluster;
  const voters = `${quorum.healthy.length} of ${plural(quorum.voters, "voter")} healthy`;
  if (quorum.healthy.length < quorum.needed) return ["critical", `No quorum: ${voters}`];
  if (!cluster.can_commit) return ["critical", `No leader: ${voters}`];
  if (alarms.length) return ["critical", `${alarms[0].alarm}: writes are rejected`];
  return spare ? ["good", `${voters}, ${spare} may fail`] : ["warning", `${voters}, none may fail`];
}

const nameOf = (member) => member.name || member.id;
const roleOf = (cluster, member) => (member.answer && member.id === cluster.leader ? "leader" : member.role);
const sorted = (cluster) => cluster.members.toSorted((a, b) => nameOf(a).localeCompare(nameOf(b), "en", { numeric: true }));

function picture(cluster) {
  const all = sorted(cluster);
  const radius = all.length > 1 ? Math.max(88, all.length * 16) : 0;
  const nodes = all.map((member, index) => {
    const angle = (2 * Math.PI * index) / all.length;
    return { member, x: 1.3 * radius * Math.sin(angle), y: -radius * Math.cos(angle) };
  });
  const edges = nodes.flatMap((a, index) => nodes.slice(index + 1).map((b) => {
    const seen = [[a, b], [b, a]].map(([from, to]) => from.member.answer?.connected?.includes(to.member.id));
    const state = seen.includes(false) ? "down" : seen.includes(true) ? "up" : "unknown";
    return svg("line", { class: `edge ${state}`, x1: a.x, y1: a.y, x2: b.x, y2: b.y },
      svg("title", {}, `${nameOf(a.member)} to ${nameOf(b.member)}: ${state}`));
  }));
  const circles = nodes.map(({ member, x, y }) => {
    const [name, role] = [nameOf(member), roleOf(cluster, member)];
    return svg("g", { class: `node ${role} ${member.healthy ? "up" : "down"}`, transform: `translate(${x} ${y})` },
      svg("title", {}, name),
      svg("circle", { r: 35 }),
      svg("text", { y: -1 }, name.length > 9 ? `…${name.slice(-8)}` : name),
      svg("text", { y: 13, class: "role" }, member.answer ? role : "no answer"));
  });
  const [width, height] = [1.3 * radius + 60, Math.max(...nodes.map((node) => node.y)) + radius + 80];
  const viewBox = `${-width} ${-radius - 40} ${2 * width} ${height}`;
  return svg("svg", { viewBox, role: "img", "aria-label": "Members and their links" }, edges, circles);
}

function members(cluster) {
  return table(["Name", "Role", "May restart", "Behind", "Database", "Version"], sorted(cluster).map((member) => {
    const { answer } = member;
    const step = cluster.steps.find((step) => step.step === "restart" && step.member === member.id);
    const [severity, word] = { allow: ["good", "yes"], warn: ["warning", "with care"] }[step?.answer] ?? ["critical", "no"];
    return [
      html("b", { title: member.id, class: member.healthy ? "" : "critical" }, nameOf(member)),
      roleOf(cluster, member),
      html("span", { class: severity, title: step?.reason ?? "" }, word),
      answer ? number(member.behind) : "–",
      answer ? bytes(answer.database_bytes) : "–",
      answer ? `${answer.program ?? ""} ${answer.version}` : "no answer",
    ];
  }));
}

// A remedy has its commands between backticks.
function finding({ severity, message, remedy }) {
  const command = (text) => [html("code", {}, text), html("button", { onclick: () => navigator.clipboard.writeText(text) }, "Copy")];
  return html("div", { class: `finding ${severity}` },
    html("p", {}, html("b", {}, message)),
    html("p", {}, remedy.split("`").map((part, index) => (index % 2 ? command(part) : part))));
}

function plot(title, points, field, format, limit = 0) {
  const highest = Math.max(0, ...points.map((point) => point[field]));
  const [start, end, top] = [points[0]?.time, points.at(-1)?.time, Math.max(highest, limit) || 1];
  const line = points.map((point, index) => {
    if (point[field] === null) return "";
    const at = `${(100 * (point.time - start)) / (end - start || 1)} ${100 - (100 * point[field]) / top}`;
    return (points[index - 1]?.[field] ?? null) === null ? `M${at}h0` : `L${at}`;
  });
  const last = points.at(-1)?.[field] ?? null;
  const since = start && new Date(start * 1000).toLocaleTimeString([], { hour: "2-digit", minute: "2-digit", hourCycle: "h23" });
  return html("section", {},
    html("h2", {}, title),
    html("strong", {}, last === null ? "–" : format(last)),
    svg("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", "aria-hidden": true },
      limit > 0 && svg("path", { class: "limit", d: `M0 ${100 - (100 * limit) / top}H100` }),
      svg("path", { d: line.join("") })),
    note(limit ? `${number((100 * last) / limit)} % of ${bytes(limit)} quota` : highest ? `peak ${format(highest)} since ${since}` : "no data"));
}
