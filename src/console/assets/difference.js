// Compares two texts line by line.

import { button, html } from "./dom.js";
import { count } from "./format.js";

/** A line's numbers are 0 in a text that lacks it. @typedef {{ text: string, before: number, after: number }} Line */

/** Limit on the table of common lines. Beyond it, all between the first and the last change counts as replaced. */
const CELLS_MAX = 16e6;
const CONTEXT_LINES = 6;
/** Longer runs of lines are unfolded in steps of this size. */
const RUN_LINES_MAX = 1000;

/**
 * Aligns the texts by their longest common subsequence. A comma at the end of a line is not a change.
 * @param {string[]} before
 * @param {string[]} after
 * @returns {Line[]}
 */
export function compared(before, after) {
  const [old, next] = [before, after].map((lines) => lines.map((line) => line.replace(/,$/, "")));
  let [start, rows, columns] = [0, old.length, next.length];
  while (rows && columns && old[start] === next[start]) [start, rows, columns] = [start + 1, rows - 1, columns - 1];
  // Cutting off the common end would split an added block at its closing bracket, so it is a last resort.
  while (rows * columns > CELLS_MAX && old[start + rows - 1] === next[start + columns - 1]) [rows, columns] = [rows - 1, columns - 1];
  const [fits, width] = [rows * columns <= CELLS_MAX, columns + 1];
  const common = new Uint16Array(fits ? (rows + 1) * width : 0);
  for (let row = rows - 1; fits && row >= 0; row -= 1) {
    for (let column = columns - 1; column >= 0; column -= 1) {
      const at = row * width + column;
      common[at] = old[start + row] === next[start + column] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  for (let [left, right] = [0, 0]; left < old.length || right < next.length; ) {
    const [hasOld, hasNew, at] = [left < start + rows, right < start + columns, (left - start) * width + right - start];
    const isKept = hasOld === hasNew && old[left] === next[right];
    const isRemoved = !isKept && hasOld && (!hasNew || !fits || common[at + width] >= common[at + 1]);
    const text = isRemoved ? before[left] : after[right];
    lines.push({ text, before: isKept || isRemoved ? (left += 1) : 0, after: isRemoved ? 0 : (right += 1) });
  }
  return lines;
}

/**
 * @param {Line} line
 * @returns {HTMLElement}
 */
function row({ text, before, after }) {
  const tag = !before ? "ins" : !after ? "del" : "div";
  return html(tag, { class: "line", "data-number": after || before }, html("pre", {}, text || " "));
}

/**
 * @param {Line[]} lines
 * @param {string} kind
 * @returns {HTMLElement}
 */
function folded(lines, kind) {
  const element = button(`Show ${count(lines.length)} ${kind} lines`, () => element.replaceWith(unfolded(lines)));
  return element;
}

/**
 * @param {Line[]} lines
 * @returns {HTMLElement}
 */
function unfolded(lines) {
  return html("div", {}, ...lines.slice(0, RUN_LINES_MAX).map(row), lines.length > RUN_LINES_MAX && folded(lines.slice(RUN_LINES_MAX), "more"));
}

/**
 * Shows the lines, with those that are far from any change folded away.
 * @param {Line[]} lines
 * @returns {HTMLElement}
 */
export function listing(lines) {
  /** @type {{ isNear: boolean, lines: Line[] }[]} */
  const runs = [];
  lines.forEach((line, at) => {
    const isNear = lines.slice(Math.max(0, at - CONTEXT_LINES), at + CONTEXT_LINES + 1).some((it) => !it.before || !it.after);
    if (runs.at(-1)?.isNear !== isNear) runs.push({ isNear, lines: [] });
    runs.at(-1)?.lines.push(line);
  });
  const shown = runs.map((it) => (it.isNear || runs.length === 1 || it.lines.length <= CONTEXT_LINES ? unfolded(it.lines) : folded(it.lines, "unchanged")));
  return html("div", { class: "listing" }, ...shown);
}
