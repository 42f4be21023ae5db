// Numbers, sizes and times as text.

export const number = (value) => value.toLocaleString("en", { maximumFractionDigits: value < 100 ? 1 : 0 });

export const plural = (count, word) => `${number(count)} ${word}${count === 1 ? "" : "s"}`;

export function bytes(value) {
  const power = Math.min(4, Math.floor(Math.log10(Math.max(value, 1)) / 3));
  return `${number(value / 1000 ** power)} ${["B", "kB", "MB", "GB", "TB"][power]}`;
}

export function duration(seconds) {
  if (seconds >= 1) return `${number(seconds)} s`;
  return `${seconds < 0.001 ? (seconds * 1000).toFixed(2) : number(seconds * 1000)} ms`;
}

export const clock = (ms) => new Date(ms).toLocaleTimeString([], { hourCycle: "h23", hour: "2-digit", minute: "2-digit", second: "2-digit" });

export function stamp(ms) {
  const day = new Date(ms).toLocaleDateString();
  return day === new Date().toLocaleDateString() ? clock(ms) : `${day} ${clock(ms)}`;
}

export const sentence = (text) => text.charAt(0).toUpperCase() + text.slice(1);
