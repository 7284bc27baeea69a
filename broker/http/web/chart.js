// Lines over time.

import { h } from "./dom.js";
import { byteRate, time } from "./format.js";

const WIDTH = 600;
const HEIGHT = 120;
const CLASSES = ["one", "two", "three"];
/** Where the pointer is, by title. It outlasts the redrawing of a chart. */
const hovered = new Map();
addEventListener("hashchange", () => hovered.clear());

/**
 * `lines` are `{ title, of }`, up to three; `of` takes a value out of a point, whose time is `at`. `show` writes a value.
 * A gap longer than `gapMs` is not drawn over.
 */
export function chart(title, points, lines, show, gapMs) {
  const first = points[0]?.at;
  const last = points[points.length - 1]?.at;
  const peak = Math.max(...points.flatMap((point) => lines.map((line) => line.of(point))), 0);
  const top = axisTop(peak, show === byteRate);
  const x = (point) => (last > first ? ((point.at - first) / (last - first)) * WIDTH : 0);
  const y = (value) => HEIGHT * (1 - value / top);
  const path = (line) => points.map((point, index) => {
    const isNew = index === 0 || point.at - points[index - 1].at > gapMs;
    return `${isNew ? "M" : "L"}${x(point).toFixed(1)} ${y(line.of(point)).toFixed(1)}`;
  }).join("");
  const now = points[points.length - 1];
  const clock = (at) => time(at).slice(11, 19);
  if (points.length < 2) return h("section", { class: "card" }, h("h2", null, title), h("p", { class: "empty" }, "Collecting data…"));
  const keys = h("div", { class: "keys" });
  const cursor = h("line", { y1: 0, y2: HEIGHT });
  /** Shows the values at a fraction of the width, or the latest ones. */
  const select = (fraction) => {
    const distance = (point) => Math.abs(x(point) - fraction * WIDTH);
    const point = fraction === undefined ? now : points.reduce((best, next) => (distance(next) < distance(best) ? next : best));
    hovered.set(title, fraction);
    for (const [name, value] of [["x1", x(point)], ["x2", x(point)], ["class", fraction === undefined ? "hidden" : "cursor"]]) cursor.setAttribute(name, value);
    keys.replaceChildren(
      ...lines.map((line, index) => h("span", { class: `key ${CLASSES[index]}` }, h("span", null, `${line.title} `, h("strong", null, show(line.of(point)))))),
      h("span", { class: "quiet" }, fraction === undefined ? "now" : `at ${clock(point.at)}`));
  };
  const onpointermove = (event) => {
    const box = event.currentTarget.getBoundingClientRect();
    select((event.clientX - box.left) / box.width);
  };
  select(hovered.get(title));
  const ticks = [top, top / 2, 0];
  return h("section", { class: "card" }, h("h2", null, title), keys,
    h("div", { class: "plot" },
      h("div", { class: "scale" }, ticks.map((value) => h("span", null, show(value)))),
      h("svg", {
        class: "chart", viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img",
        "aria-label": `${title}: peak of ${show(peak)} since ${clock(first)}`, onpointermove, onpointerleave: () => select(),
      },
      ticks.map((value) => h("line", { class: "axis", x1: 0, x2: WIDTH, y1: y(value), y2: y(value) })),
      lines.map((line, index) => h("path", { class: CLASSES[index], d: path(line) })), cursor),
      h("div", { class: "span" }, [first, (first + last) / 2, last].map((at) => h("span", null, clock(at))))));
}

/** A round number from `peak` upward. */
function axisTop(peak, isBytes) {
  if (isBytes || !peak) return 2 ** Math.ceil(Math.log2(Math.max(peak, 2)));
  const power = 10 ** Math.floor(Math.log10(peak));
  return power * ([1, 2, 4, 6, 8].find((factor) => factor * power >= peak) ?? 10);
}
