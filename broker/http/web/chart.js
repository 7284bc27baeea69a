// Lines over time.

import { h } from "./dom.js";
import { time } from "./format.js";

const WIDTH = 600;
const HEIGHT = 120;
const CLASSES = ["one", "two", "three"];

/**
 * `lines` are `{ title, of }`, up to three; `of` takes a value out of a point, whose time is `at`. `show` writes a value.
 * A gap longer than `gapMs` is not drawn over.
 */
export function chart(title, points, lines, show, gapMs) {
  const first = points[0]?.at;
  const last = points[points.length - 1]?.at;
  const top = Math.max(...points.flatMap((point) => lines.map((line) => line.of(point))), 0);
  const x = (point) => (last > first ? ((point.at - first) / (last - first)) * WIDTH : 0);
  const y = (value) => HEIGHT - 2 - (top ? value / top : 0) * (HEIGHT - 8);
  const path = (line) => points.map((point, index) => {
    const isNew = index === 0 || point.at - points[index - 1].at > gapMs;
    return `${isNew ? "M" : "L"}${x(point).toFixed(1)} ${y(line.of(point)).toFixed(1)}`;
  }).join("");
  const now = points[points.length - 1];
  const clock = (at) => time(at).slice(11, 19);
  return h("section", { class: "card" },
    h("h2", null, title),
    points.length < 2 ? h("p", { class: "empty" }, "Collecting data…") : [
      h("div", { class: "keys" }, lines.map((line, index) => h("span", { class: `key ${CLASSES[index]}` }, h("span", null, `${line.title} `, h("strong", null, show(line.of(now))))))),
      h("svg", { class: "chart", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": `${title}: peak of ${show(top)} since ${clock(first)}` },
        h("line", { class: "axis", x1: 0, x2: WIDTH, y1: HEIGHT - 1, y2: HEIGHT - 1 }),
        lines.map((line, index) => h("path", { class: CLASSES[index], d: path(line) }))),
      h("div", { class: "span" }, h("span", null, clock(first)), h("span", null, `peak ${show(top)}`), h("span", null, clock(last))),
    ]);
}
