// Charts in SVG. The pointer and the arrow keys choose the time whose values the legend shows.

import { button, fill, html, svg } from "./dom.js";
import { byteRate, count, seconds, time } from "./format.js";
import { options, setOptions } from "./location.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./dom.js").Widget} Widget */
/** @typedef {import("./format.js").NumberFormat} NumberFormat */
/**
 * The plot's area, and the x of a time.
 * @typedef {{ right: number, bottom: number, x: (millis: number) => number }} Plot
 */

const LEFT = 66;
const TOP = 8;

/**
 * The frame that all charts share.
 * @param {string} title
 * @param {number} height
 * @param {(data: any, plot: Plot) => Child[]} draw
 * @param {(data: any, index: number) => Child[]} describe Makes the legend for one point.
 * @returns {Widget}
 */
function chart(title, height, draw, describe) {
  const [legend, cursor] = [html("span", { class: "legend" }), svg("line", { class: "cursor", y1: TOP, y2: height - 20 })];
  const picture = svg("svg", { class: "chart", height, role: "img", "aria-label": title, tabindex: 0 });
  let data = { times: /** @type {number[]} */ ([]) };
  /** @type {number | null} */
  let chosen = null;
  /** @type {Plot} */
  let plot;
  const point = (/** @type {number | null} */ index) => {
    chosen = index == null ? null : Math.max(0, Math.min(index, data.times.length - 1));
    if (!data.times.length) return;
    const at = chosen == null ? -1 : plot.x(data.times[chosen]);
    ["x1", "x2"].forEach((name) => cursor.setAttribute(name, String(at)));
    const when = chosen != null && html("span", { class: "key" }, time(data.times[chosen]));
    fill(legend, when, ...describe(data, chosen ?? data.times.length - 1));
  };
  const paint = () => {
    const [right, bottom, last] = [picture.clientWidth - 4, height - 20, data.times.at(-1)];
    if (last == null) return fill(picture, svg("text", { x: "50%", y: "50%", "text-anchor": "middle" }, "No samples yet"));
    const span = Math.max(last - data.times[0], 30000);
    plot = { right, bottom, x: (millis) => right - ((last - millis) / span) * (right - LEFT) };
    const labels = ["start", "middle", "end"].map((anchor, at) => {
      const millis = last - span * (1 - at / 2);
      return svg("text", { x: plot.x(millis), y: height - 4, "text-anchor": anchor }, time(millis));
    });
    fill(picture, ...(right > LEFT ? draw(data, plot) : []), ...labels, cursor);
    point(chosen);
  };
  picture.addEventListener("pointermove", (event) => {
    const x = event.clientX - picture.getBoundingClientRect().left;
    const distances = data.times.map((millis) => Math.abs(plot.x(millis) - x));
    point(distances.indexOf(Math.min(...distances)));
  });
  picture.addEventListener("keydown", ({ key }) => {
    const step = { ArrowLeft: -1, ArrowRight: 1 }[key];
    if (step) point((chosen ?? data.times.length - 1) + step);
  });
  ["pointerleave", "blur"].forEach((event) => picture.addEventListener(event, () => point(null)));
  new ResizeObserver(paint).observe(picture);
  return {
    element: html("section", { class: "card" }, html("h2", {}, title), legend, picture),
    update(next) {
      data = next;
      paint();
    },
  };
}

/**
 * @param {Plot} plot
 * @param {number} y
 * @param {string} label
 * @returns {Child[]}
 */
function rule(plot, y, label) {
  return [svg("line", { x1: LEFT, x2: plot.right, y1: y, y2: y }), svg("text", { x: LEFT - 6, y: y + 4, "text-anchor": "end" }, label)];
}

/**
 * The next round number at or above `value`, in the units of `format`.
 * @param {number} value
 * @param {NumberFormat} format
 * @returns {number}
 */
function roundUp(value, format) {
  const unit = format === byteRate ? 1024 ** Math.floor(Math.log2(value) / 10) : 1;
  const power = unit * 10 ** Math.floor(Math.log10(value / unit));
  return power * ([1, 2, 4, 6, 8].find((step) => step * power >= value) ?? 10);
}

/**
 * @param {string} title
 * @param {NumberFormat} format
 * @param {number} least The least upper end of the axis.
 * @param {[string, string][]} series Each with its field and its label.
 * @returns {Widget}
 */
export function lines(title, format, least, series) {
  /** @type {(data: any, plot: Plot) => Child[]} */
  const draw = (data, plot) => {
    const top = roundUp(Math.max(least, ...series.flatMap(([field]) => data[field])), format);
    const y = (/** @type {number} */ value) => plot.bottom - (value / top) * (plot.bottom - TOP);
    const curves = series.flatMap(([field], color) => {
      // A missing value interrupts the curve.
      const runs = [/** @type {number[][]} */ ([])];
      data[field].forEach((/** @type {number | null} */ value, /** @type {number} */ at) => {
        if (value == null) runs.push([]);
        else runs.at(-1)?.push([plot.x(data.times[at]), y(value)]);
      });
      return runs.filter((run) => run.length).flatMap((run) => [
        svg("path", { class: `area c${color}`, d: `M${run[0][0]},${plot.bottom}L${run.join(" ")}V${plot.bottom}` }),
        svg("path", { class: `curve c${color}`, d: `M${run[0]}L${run.join(" ")}` }),
      ]);
    });
    return [...[0, top / 2, top].flatMap((value) => rule(plot, y(value), format(value))), ...curves];
  };
  return chart(title, 140, draw, (data, at) =>
    series.map(([field, label], color) => html("span", { class: `key c${color}` }, `${label} `, html("b", {}, format(data[field][at])))),
  );
}

/** @returns {Widget} The acknowledgements by time and latency. */
export function heatMap() {
  /** @type {(data: any, plot: Plot) => Child[]} */
  const draw = ({ times, ack_counts: columns, bucket_bounds: bounds }, plot) => {
    /** @type {[number, number][]} */
    const cells = columns.flat();
    const buckets = cells.length ? cells.map(([bucket]) => bucket) : [10];
    const low = Math.max(0, Math.min(...buckets) - 1);
    const rows = Math.max(12, Math.max(...buckets) + 2 - low);
    const most = Math.log1p(Math.max(...cells.map(([, requests]) => requests)));
    const height = (plot.bottom - TOP) / rows;
    const upper = (/** @type {number} */ bucket) => plot.bottom - (bucket - low + 1) * height;
    const marks = Array.from({ length: rows }, (_, row) => low + row).filter((it) => it % Math.ceil(rows / 6) === 0);
    const squares = columns.flatMap((/** @type {[number, number][]} */ column, /** @type {number} */ at) => {
      const end = plot.x(times[at]);
      const x = Math.max(LEFT, plot.x(times[at - 1] ?? times[at] - 5000));
      // The scale is logarithmic, so that a single slow request stays visible.
      return column.map(([bucket, requests]) =>
        svg("rect", { x, y: upper(bucket), width: Math.max(0, end - x), height, opacity: 0.1 + (0.9 * Math.log1p(requests)) / most }),
      );
    });
    return [...marks.flatMap((bucket) => rule(plot, upper(bucket), seconds(bounds[bucket]))), ...squares];
  };
  return chart("Acknowledgements by latency", 260, draw, (data, at) => {
    const requests = data.ack_counts[at].reduce((/** @type {number} */ sum, /** @type {number[]} */ it) => sum + it[1], 0);
    const values = [["requests", count(requests)], ["p50", seconds(data.ack_p50[at])], ["p99", seconds(data.ack_p99[at])]];
    return values.map(([label, value]) => html("span", { class: "key" }, `${label} `, html("b", {}, value)));
  });
}

/** @returns {Child[]} The buttons that choose the time span of the charts. */
export function spanButtons() {
  const all = [["10 min", "10"], ["1 hour", ""]].map(([label, minutes]) => {
    const element = button(label, () => {
      setOptions({ minutes });
      all.forEach((other) => (other.ariaPressed = String(other === element)));
    });
    element.ariaPressed = String((options().get("minutes") ?? "") === minutes);
    return element;
  });
  return all;
}
