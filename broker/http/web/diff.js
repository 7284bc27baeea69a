// Compares two texts by line.

/** A larger changed part is shown as replaced entirely. */
const CELLS_MAX = 16e6;

/**
 * Each line with " ", "-" or "+".
 * @param {string[]} before
 * @param {string[]} after
 */
export function diff(before, after) {
  const shorter = Math.min(before.length, after.length);
  let [head, tail] = [0, 0];
  while (head < shorter && before[head] === after[head]) head += 1;
  while (head + tail < shorter && before.at(-1 - tail) === after.at(-1 - tail)) tail += 1;
  const [old, fresh] = [before, after].map((lines) => lines.slice(head, lines.length - tail));
  // The length of the longest common subsequence of each pair of suffixes.
  const common = old.length * fresh.length > CELLS_MAX ? null : Array.from({ length: old.length + 1 }, () => new Uint16Array(fresh.length + 1));
  for (let i = old.length - 1; common && i >= 0; i -= 1) {
    for (let j = fresh.length - 1; j >= 0; j -= 1) {
      common[i][j] = old[i] === fresh[j] ? common[i + 1][j + 1] + 1 : Math.max(common[i + 1][j], common[i][j + 1]);
    }
  }
  const marked = before.slice(0, head).map((line) => [" ", line]);
  for (let i = 0, j = 0; i < old.length || j < fresh.length;) {
    const isRemoved = j === fresh.length || (i < old.length && (!common || common[i + 1][j] >= common[i][j + 1]));
    const mark = old[i] === fresh[j] ? " " : isRemoved ? "-" : "+";
    marked.push([mark, mark === "+" ? fresh[j] : old[i]]);
    if (mark !== "+") i += 1;
    if (mark !== "-") j += 1;
  }
  return marked.concat(before.slice(before.length - tail).map((line) => [" ", line]));
}
