// Numbers, sizes and times for people.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];
const WHOLE = new Intl.NumberFormat("en-US");

export const number = (value) => (value === null || value === undefined ? "–" : WHOLE.format(value));

export function bytes(value) {
  if (value === null || value === undefined) return "–";
  let unit = 0;
  while (value >= 1024 && unit < UNITS.length - 1) {
    value /= 1024;
    unit += 1;
  }
  return `${unit && value < 10 ? value.toFixed(1) : Math.round(value)} ${UNITS[unit]}`;
}

export const byteRate = (value) => `${bytes(value)}/s`;

/** Few digits: 0.42, 7.3, 58, 1,204, 1.2 M. */
export function short(value) {
  if (value >= 1e6) return `${(value / 1e6).toFixed(1)} M`;
  if (value >= 100) return WHOLE.format(Math.round(value));
  return String(Number(value.toPrecision(2)));
}

export const count = (value, one, many = `${one}s`) => `${number(value)} ${value === 1 ? one : many}`;

/** Milliseconds since 1970 in this browser's time zone: 2026-01-31 12:30:45.123. */
export function time(ms) {
  if (ms === null || ms === undefined || ms < 0) return "no timestamp";
  const date = new Date(ms);
  if (Number.isNaN(date.getTime())) return String(ms);
  const two = (value, digits = 2) => String(value).padStart(digits, "0");
  return `${date.getFullYear()}-${two(date.getMonth() + 1)}-${two(date.getDate())} ` +
    `${two(date.getHours())}:${two(date.getMinutes())}:${two(date.getSeconds())}.${two(date.getMilliseconds(), 3)}`;
}

export function duration(ms) {
  if (ms < 1000) return `${Math.round(ms)} ms`;
  const seconds = Math.round(ms / 1000);
  if (seconds < 90) return `${seconds} s`;
  if (seconds < 5400) return `${Math.round(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${Math.round(seconds / 86400)} days`;
}

/** JSON with line ends and indents. Numbers stay as they are written, which JSON.parse would not leave so. */
export function pretty(text) {
  JSON.parse(text);
  let depth = 0;
  // Without a limit, the output would grow with the square of the depth.
  const line = () => `\n${"  ".repeat(Math.min(depth, 32))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|[{[]\s*[}\]]|[{}[\],:]|\s+/g, (token) => {
    if (/^\s/.test(token)) return "";
    if (token === "{" || token === "[") return (depth += 1, token + line());
    if (token === "}" || token === "]") return (depth -= 1, line() + token);
    if (token === ",") return token + line();
    return token === ":" ? ": " : token;
  });
}
