// Tables that the node filters, sorts and pages.

import { button, fill, html } from "./dom.js";
import { count, percent, plain } from "./format.js";
import { options, setOptions } from "./location.js";

/** @typedef {import("./dom.js").Child} Child */
/**
 * The field, the heading, the cell's content, and `number` or `long` for a cell that wraps.
 * @typedef {[string, string, ((value: any, row: any) => Child)?, string?]} Column
 */

/** @type {Record<string, string[]>} */
const TONES = {
  good: ["up", "online", "in sync", "met", "Stable", "ALLOW", "allow", "leader", "live"],
  warning: ["maintenance", "cordoned", "under-replicated", "missed", "warning", "PreparingRebalance", "CompletingRebalance", "paused", "switching", "draining"],
  problem: ["down", "offline", "full", "burning", "problem", "DENY", "deny", "stopped"],
};
/** The color of each stage of a request, and of each cause of a delay. @type {Record<string, number>} */
const COLORS = { disk: 0, commit: 0, replication: 1, answer: 1, core: 2, append: 2, checkpoint: 3, quota: 4, room: 4 };

/**
 * @param {string} state
 * @returns {string | undefined}
 */
export const toneOf = (state) => Object.keys(TONES).find((tone) => TONES[tone].includes(state));

/**
 * @param {string} state
 * @returns {Child}
 */
export const badge = (state) => html("span", { class: `badge ${toneOf(state) ?? ""}` }, state);

/**
 * @param {[string, number][]} parts Each with its share of the bar.
 * @returns {HTMLElement}
 */
function bar(parts) {
  const pieces = parts.map(([name, share]) => {
    const piece = html("span", { class: `c${COLORS[name] ?? 5}`, title: `${name} ${percent(share)}` });
    piece.style.width = `${100 * share}%`;
    return piece;
  });
  return html("span", { class: "shares" }, ...pieces);
}

/**
 * @param {number | null} share
 * @returns {Child}
 */
export const meter = (share) => (share == null ? "–" : html("span", {}, bar([["disk", share]]), percent(share)));

/**
 * @param {[string, number][]} parts
 * @returns {Child}
 */
export function shares(parts) {
  const large = parts.filter(([, share]) => share >= 0.05).sort((one, other) => other[1] - one[1]);
  const keys = large.map(([name, share]) => html("span", { class: `key c${COLORS[name] ?? 5}` }, `${name} ${percent(share)}`));
  return large.length ? html("span", {}, bar(parts), ...keys) : plain(parts.map(([name]) => name).slice(0, 1));
}

/**
 * @param {string} name
 * @param {Column} column
 * @returns {HTMLElement}
 */
function heading(name, [field, label, , kind]) {
  if (!label) return html("td", {});
  const sort = () => {
    const [first, second] = kind === "number" ? [`-${field}`, field] : [field, `-${field}`];
    setOptions({ [`${name}.sort`]: options().get(`${name}.sort`) === first ? second : first, [`${name}.at`]: "" });
  };
  return html("th", { scope: "col", class: kind }, button(label, sort));
}

/**
 * Replaces the rows that have changed, and keeps the keyboard's focus in its cell.
 * @param {HTMLElement} body
 * @param {HTMLElement[]} rows
 */
function replaceRows(body, rows) {
  const focused = [...body.querySelectorAll("a")].findIndex((link) => link === document.activeElement);
  rows.forEach((row, at) => {
    const old = body.children[at];
    if (!old) body.append(row);
    else if (!old.isEqualNode(row)) old.replaceWith(row);
  });
  [...body.children].slice(rows.length).forEach((row) => row.remove());
  body.querySelectorAll("a")[focused]?.focus({ preventScroll: true });
}

/**
 * @param {string} name The table's field in the response.
 * @param {string} title
 * @param {string} empty The text for a table without rows.
 * @param {Column[]} columns
 * @returns {import("./dom.js").Widget}
 */
export function table(name, title, empty, columns) {
  const label = `Filter ${title.toLowerCase()}`;
  const filter = html("input", { type: "search", placeholder: "Filter", "aria-label": label, value: options().get(`${name}.q`) });
  filter.addEventListener("input", () => setOptions({ [`${name}.q`]: filter.value, [`${name}.at`]: "" }));
  let page = { at: 0, page_rows: 0 };
  const turn = (/** @type {number} */ step) => {
    // A disabled button would lose the keyboard's focus.
    if (!(step < 0 ? back : forward).ariaDisabled) setOptions({ [`${name}.at`]: String(page.at + step * page.page_rows || "") });
  };
  const [back, forward, range] = [button("Previous", () => turn(-1)), button("Next", () => turn(1)), html("span", {})];
  const headings = columns.map((column) => heading(name, column));
  const [body, none] = [html("tbody", {}), html("p", { class: "note" })];
  const grid = html("div", { class: "scroll" }, html("table", {}, html("thead", {}, html("tr", {}, ...headings)), body));
  const pager = html("div", { class: "bar pager" }, range, back, forward);
  const top = html("div", { class: "bar" }, html("h2", {}, title), filter);
  return {
    element: html("section", { class: "card", "aria-label": title }, top, grid, none, pager),
    update(data) {
      const { total, matching, at, rows } = (page = data[name]);
      const cells = (/** @type {any} */ row) =>
        columns.map(([field, , show, kind]) => html("td", { class: kind }, show ? show(row[field], row) : plain(row[field])));
      replaceRows(body, rows.map((/** @type {any} */ row) => html("tr", {}, ...cells(row))));
      const sort = options().get(`${name}.sort`);
      headings.forEach((cell, index) => {
        cell.ariaSort = sort === columns[index][0] ? "ascending" : sort === `-${columns[index][0]}` ? "descending" : null;
      });
      fill(none, !matching && (total ? "Nothing matches the filter." : empty));
      fill(range, `${count(at + 1)} to ${count(at + rows.length)} of ${count(matching)}`);
      filter.hidden = total <= 10 && !filter.value;
      grid.hidden = !matching;
      pager.hidden = matching <= page.page_rows;
      back.ariaDisabled = at === 0 ? "true" : null;
      forward.ariaDisabled = at + rows.length >= matching ? "true" : null;
    },
  };
}
