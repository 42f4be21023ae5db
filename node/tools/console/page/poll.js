// Loads the parts of the page again and again, and marks each one whose data is old.
import { byId, show } from "./dom.js";
import { place } from "./place.js";
import { sentence, stamp } from "./text.js";

// Longer than the console waits for a member.
const ANSWER_MS = 60_000;

// After this time, a part that is still loading says so.
const WAIT_SILENT_MS = 2000;

// hyper refuses an address above 64 KiB, without a body.
const TOO_LONG = "this key is too long for the console; read it with etcdctl";

// The console has answered with an error, so the connection works.
export class Rejection extends Error {}

// It has not answered, or not with current data.
export class Silence extends Error {}

// The signal must also end the body, or a connection that hangs would never fail.
export async function get(path, parameters, signal) {
  const query = Object.entries(parameters).map(([name, value]) => `${name}=${encodeURIComponent(value ?? "")}`);
  const headers = { authorization: `Bearer ${place().token}` };
  const [response, body] = await fetch(`api/${path}?${query.join("&")}`, { headers, signal: AbortSignal.any([signal, AbortSignal.timeout(ANSWER_MS)]) })
    .then(async (response) => [response, response.status === 414 ? { error: TOO_LONG } : await response.json()])
    .catch(() => {
      throw new Silence("the console does not answer; check its tunnel, or start it again and open its new address");
    });
  signal.throwIfAborted();
  if (!response.ok) throw new Rejection(body.error);
  return body;
}

const parts = [];

// Keeps the element `id` up to date; the element `id-status` shows why it is not.
//
//   inputs(place)  what the part depends on, or a false value while it is not shown
//   load(inputs, signal, memory)  returns the data, or nothing to let the old data age; `memory` lasts as long as the inputs,
//                  and `memory.cache` until the next interruption
//   draw(data)     shows it, also after each change of the address, on which links depend;
//                  draw(null) empties the part
//   pauseMs        the time until the next load
//   ageMaxMs       older data is marked, whatever the reason is
//   outdated(error)  if given, is called in place of dimming the part
export function poll(id, options) {
  parts.push({ id, ageMaxMs: 8000, pauseMs: 2000, running: new AbortController(), data: null, ...options });
}

// Follows the address.
export function update() {
  for (const part of parts) {
    const inputs = part.inputs(place());
    const identity = JSON.stringify([place().token, inputs]);
    if (identity === part.identity) {
      if (part.data && !(part.outdated && isOld(part))) part.draw(part.data);
    } else {
      Object.assign(part, { identity, current: inputs, memory: {}, data: null, error: null, changedAt: Date.now() });
      restart(part);
    }
  }
}

// Abandons the running loads, which may wait on a connection that is dead.
export const reload = (...ids) => parts.filter((part) => ids.length === 0 || ids.includes(part.id)).forEach(restart);

async function restart(part) {
  part.running.abort();
  const { signal } = (part.running = new AbortController());
  // The cluster may have been restored while the page did not look, and then revisions repeat.
  if (part.memory) part.memory.cache = {};
  mark(part);
  // A hidden page causes no reads.
  while (part.current && !signal.aborted && !document.hidden) {
    const began = Date.now();
    try {
      const data = await part.load(part.current, signal, part.memory);
      part.error = null;
      if (data) Object.assign(part, { data, loadedAt: began }).draw(data);
    } catch (error) {
      if (signal.aborted) return;
      if (!(error instanceof Rejection || error instanceof Silence)) reportError(error);
      part.error = error;
      part.memory.cache = {};
      if (!part.data) part.draw(null);
    }
    mark(part);
    await new Promise((resolve) => setTimeout(resolve, part.error ? 1000 : part.pauseMs));
  }
}

const isOld = ({ data, error, loadedAt, ageMaxMs }) => Boolean(data && (error || Date.now() - loadedAt > ageMaxMs));

function mark(part) {
  const { id, data, error, loadedAt } = part;
  const isUnconfirmed = data?.store?.confirmed === false;
  if (part.outdated) {
    if (error || isOld(part)) part.outdated(error);
    return show(`${id}-status`, error && sentence(error.message));
  }
  byId(id).classList.toggle("loading", !data && !error);
  byId(id).classList.toggle("stale", isOld(part));
  show(`${id}-status`, [
    isOld(part) && `Not current: this is from ${stamp(loadedAt)}.`,
    !data && !(error instanceof Rejection) && Date.now() - part.changedAt > WAIT_SILENT_MS && "Waiting for an answer…",
    // The header has the error of the connection.
    error instanceof Rejection && sentence(error.message),
    !isOld(part) && isUnconfirmed && `May be out of date: read from ${data.store.endpoint}, which no quorum has confirmed.`,
  ].filter(Boolean).join(" "));
}

setInterval(() => parts.forEach(mark), 500);
document.addEventListener("visibilitychange", () => reload());
