// The first screens of the report: the verdict, its evidence, and a scenario over time.

/** @typedef {"passed" | "unknown" | "failed"} Verdict */
/** @typedef {{ objective: string, limit_ms: number, verdict: Verdict, reason: string }} Judgement */
/** @typedef {{ count: number, quantiles_ms: Record<string, number> }} Distribution */
/** @typedef {{ records: number, records_per_second: number, mb_per_second: number }} Throughput */
/** @typedef {{ name: string, began: number, ended: number, error: ?string, recovery_seconds: ?number }} RunEvent */
/**
 * @typedef {{ second: number, further_seconds: number, ack_ms: number[], end_to_end_ms: number[], errors: number,
 *   acknowledged: { records: number }, consumed: { records: number } }} Moment
 */
/**
 * @typedef {{ name: string, seconds: number, verdict: Verdict, judgements: Judgement[], timeline: Moment[],
 *   ack: Distribution, end_to_end: Distribution, acknowledged: Throughput, offered_per_second: ?number,
 *   integrity: ?{ checked: number, lost: number, doubled: number }, caught_up_seconds?: number,
 *   causes?: { limit_ms: number, requests: number, text: string }[], events?: RunEvent[], phases?: Part[],
 *   loads?: Part[] }} Part
 */
/**
 * @typedef {{ verdict: Verdict, failures: string[], unknown: string[], notes: string[], cluster: string, parts: Part[],
 *   capacity: ?{ records_per_second: ?number, scale?: number }, manifest: Record<string, Record<string, string>> }} Result
 */
/** @typedef {((value: number) => number) & { ticks: number[] }} Scale */
/** @typedef {string | Node} Content */
/**
 * @typedef {object} Drawing The page's helpers.
 * @property {(name: string, attributes?: Record<string, string | number>, ...children: Content[]) => Element} element
 * @property {(value: number) => string} number
 * @property {(value: number) => string} ms
 * @property {(color: string, text: string) => Element} key
 * @property {(target: Element, text: string) => void} tip
 * @property {(max: number, from: number, to: number) => Scale} linear
 * @property {(min: number, max: number, from: number, to: number) => Scale} logarithmic
 */

const WORDS = { passed: "Passed", unknown: "Could not be judged", failed: "Failed" };
const MARKS = { passed: "✓", unknown: "?", failed: "✗" };
const ORDER = ["failed", "unknown", "passed"];
const REASONS_MAX = 6, AXIS = 56, LATENCY_TOP = 44, LATENCY_BOTTOM = 230, RATE_TOP = 256, RATE_BOTTOM = 326;

/** @param {number} seconds @returns {[number, string]} The unit in which a time of this length reads well. */
export const timeUnit = seconds => seconds > 14400 ? [3600, " h"] : seconds > 600 ? [60, " min"] : [1, " s"];

export class Overview {
  /** @param {Drawing} drawing @param {Result[]} results The clusters, whose charts share their scales. */
  constructor(drawing, results) {
    this.drawing = drawing;
    this.results = results;
  }

  /** @param {string} title @param {string[]} heads Those of numbers begin with "#". @param {Content[][]} rows */
  table(title, heads, rows) {
    const { element } = this.drawing;
    /** @param {string} tag @param {Content[]} cells */
    const row = (tag, cells) => element("tr", {},
      ...cells.map((it, at) => element(tag, { class: heads[at].startsWith("#") ? "number" : "words" }, it)));
    const all = element("table", {}, row("th", heads.map(it => it.replace(/^#/, ""))), ...rows.map(it => row("td", it)));
    return rows.length ? [element("div", { class: "card wide" }, element("h3", {}, title), all)] : [];
  }

  /** @param {Result} result */
  verdict(result) {
    const { element, number } = this.drawing, reasons = [...result.failures, ...result.unknown];
    /** @param {string[]} lines */
    const list = lines => element("ul", {}, ...lines.map(it => element("li", {}, it)));
    /** @param {"checked" | "lost" | "doubled"} name */
    const sum = name => number(result.parts.reduce((all, it) => all + (it.integrity?.[name] ?? 0), 0));
    const judged = result.parts.flatMap(it => this.scopes(it)).flatMap(([, of]) => of.judgements);
    const { records_per_second: rate, scale } = result.capacity ?? {};
    const meanings = Object.entries(result.manifest.acknowledgement ?? {}), isAlike = meanings.every(it => it[1] === meanings[0][1]);
    const facts = [
      result.capacity ? ["Capacity", rate ? `${scale ? number(scale) + " times the scenario, " : ""}${number(rate)} records/s` : "none found"]
        : ["Objectives", judged.length ? `${judged.filter(it => it.verdict === "passed").length} of ${judged.length} met` : "none were set"],
      ["Records", result.parts.some(it => it.integrity) ? `${sum("checked")} checked, ${sum("lost")} lost, ${sum("doubled")} doubled` : "not checked for losses"],
      ...(isAlike ? meanings.slice(0, 1) : meanings).map(([load, it]) => ["Acknowledged means", isAlike ? it : `${load}: ${it}`]),
      ...result.notes.map(it => ["Note", it]),
    ];
    const more = reasons.slice(REASONS_MAX);
    return element("div", { class: `card verdict ${result.verdict}` }, element("div", { class: "soft" }, result.cluster),
      element("div", { class: "big mark" }, `${MARKS[result.verdict]} ${WORDS[result.verdict]}`), list(reasons.slice(0, REASONS_MAX)),
      ...(more.length ? [element("details", {}, element("summary", {}, `${more.length} more`), list(more))] : []),
      element("dl", {}, ...facts.flatMap(([name, text]) => [element("dt", {}, name), element("dd", {}, text)])));
  }

  /** @param {Part} part @param {string[]} path @returns {[string, Part][]} The part, its phases and its loads. */
  scopes(part, path = []) {
    const inner = [...part.phases ?? [], ...part.loads ?? []].flatMap(it => this.scopes(it, [...path, it.name]));
    return [[path.join(" · ") || "whole run", part], ...inner];
  }

  /** @param {Result} result @param {Part} part */
  objectives(result, part) {
    const { element, number, ms } = this.drawing;
    const all = this.scopes(part).flatMap(([scope, of]) => of.judgements.map(it => ({ scope, of, ...it })));
    const rows = all.sort((one, other) => ORDER.indexOf(one.verdict) - ORDER.indexOf(other.verdict)).map(it => {
      const causes = it.of.causes ?? [], exact = causes.filter(cause => Math.abs(cause.limit_ms - it.limit_ms) < 0.001);
      const lines = (exact.length ? exact : causes).slice(0, 3).map(of => `${number(of.requests)} requests over ${ms(of.limit_ms)}: ${of.text}`);
      const gap = result.manifest.cluster?.causes;
      if (gap || !lines.length) lines.push(gap ?? "none: the brokers counted no slow write, so look at the clients, the network and the events");
      return [element("b", { class: `mark ${it.verdict}` }, `${MARKS[it.verdict]} ${it.objective}`), it.scope, it.reason,
        element("div", {}, ...(it.verdict === "failed" ? lines : []).map(line => element("div", {}, line)))];
    });
    return this.table("Objectives", ["objective", "of", "measured", all.some(it => it.verdict === "failed") ? "the brokers' causes" : ""], rows);
  }

  /** @param {Part} part */
  events(part) {
    const { number } = this.drawing;
    return this.table("Events", ["event", "#began", "#lasted", "time to recover"], (part.events ?? []).map((it, at) => [
      `${at + 1}. ${it.name}`, number(it.began) + " s", (it.ended - it.began).toFixed(1) + " s",
      it.error ?? (it.recovery_seconds === null ? "no recovery" : it.recovery_seconds ? it.recovery_seconds.toFixed(1) + " s" : "no record waited longer")]));
  }

  /** @param {string} title @param {Part[]} parts */
  figures(title, parts) {
    const { number, ms } = this.drawing;
    /** @param {Distribution} of @param {string} name */
    const quantile = (of, name) => of.count ? ms(of.quantiles_ms[name]) : "–";
    return this.table(title, ["", "#asked/s", "#records/s", "#MB/s", "#ack p99", "#e2e p99", "#e2e max"], parts.map(it => [
      it.name + (it.caught_up_seconds ? ` (backlog read within ${it.caught_up_seconds} s)` : ""),
      it.offered_per_second === null ? "max" : number(it.offered_per_second), number(it.acknowledged.records_per_second),
      number(it.acknowledged.mb_per_second), quantile(it.ack, "p99"), quantile(it.end_to_end, "p99"), quantile(it.end_to_end, "max")]));
  }

  /** The medians of both clusters' turns. */
  sideBySide() {
    const { number, ms } = this.drawing;
    /** @type {[string, (part: Part) => number, (value: number) => string][]} */
    const measures = [["MB/s", it => it.acknowledged.mb_per_second, number]];
    for (const name of ["p50", "p99", "p99.9"]) measures.push([`acknowledged, ${name}`, it => it.ack.quantiles_ms[name], ms]);
    for (const name of ["p50", "p99", "p99.9"]) measures.push([`end to end, ${name}`, it => it.end_to_end.quantiles_ms[name], ms]);
    return [...new Set(this.results[0].parts.map(it => it.name))].flatMap(run => this.table(`${run}: the median of the turns, and their range`,
      ["", ...this.results.map(it => "#" + it.cluster), "#second ÷ first"], measures.flatMap(([name, of, text]) => {
        const values = this.results.map(result => result.parts.filter(it => it.name === run).map(of).filter(Boolean).sort((a, b) => a - b));
        const medians = values.map(it => (it[(it.length - 1) >> 1] + it[it.length >> 1]) / 2);
        if (!medians.every(Boolean)) return [];
        return [[name, ...values.map((it, at) => `${text(medians[at])} (${text(it[0])} to ${text(it[it.length - 1])})`), (medians[1] / medians[0]).toFixed(2)]];
      })));
  }

  /** @param {Part} part @returns {(Judgement & { from: number, until: number })[]} Each objective with its time. */
  limits(part) {
    let until = 0;
    const ofPhases = (part.phases ?? []).flatMap(phase => {
      until += phase.seconds;
      return phase.judgements.map(it => ({ ...it, from: until - phase.seconds, until }));
    });
    return [...part.judgements.map(it => ({ ...it, from: 0, until: part.seconds })), ...ofPhases];
  }

  /** Shades the phases and marks the events. @param {Part} run @param {(seconds: number) => number} x */
  marks(run, x) {
    const { element } = this.drawing, all = [];
    let start = 0;
    for (const [at, { name, seconds }] of (run.phases ?? []).entries()) {
      const left = x(start), width = x(start += seconds) - left;
      all.push(element("rect", { x: left, width, y: 0, height: RATE_BOTTOM, class: at % 2 ? "phase odd" : "phase" }));
      if (name.length * 6.5 < width) all.push(element("text", { x: left + width / 2, y: 14, "text-anchor": "middle", class: "strong" }, name));
    }
    for (const [at, it] of (run.events ?? []).entries()) {
      const left = x(it.began), right = x(Math.max(it.ended, it.began + (it.recovery_seconds ?? 0)));
      all.push(element("rect", { x: left, width: right - left, y: 30, height: RATE_BOTTOM - 30, class: "recovery" }),
        element("line", { x1: left, x2: left, y1: 30, y2: RATE_BOTTOM, class: "event" }), element("circle", { cx: left, cy: 30, r: 9, class: "event" }),
        element("text", { x: left, y: 34, "text-anchor": "middle", class: "event" }, String(at + 1)));
    }
    return all;
  }

  /** Latency above and rate below. @param {Part} run @param {Part} load @param {number} width */
  overTime(run, load, width) {
    const { element, number, ms, key, tip, linear, logarithmic } = this.drawing;
    /** @param {Part} part */
    const measured = part => part.timeline.filter(it => it.second >= 0 && it.second < part.seconds);
    /** @param {Moment} it @param {"acknowledged" | "consumed"} name */
    const rate = (it, name) => it[name].records / (it.further_seconds + 1);
    const peers = this.results.flatMap(it => it.parts).filter(it => it.name === run.name);
    const alike = (load === run ? peers : peers.flatMap(it => it.loads ?? []).filter(it => it.name === load.name)).flatMap(measured);
    const values = alike.flatMap(it => [...it.ack_ms.slice(1), ...it.end_to_end_ms.slice(1)]).filter(Boolean), moments = measured(load);
    if (!values.length || !moments.length) return [];
    const [unit, suffix] = timeUnit(run.seconds);
    /** @param {number} seconds */
    const x = seconds => AXIS + Math.min(1, Math.max(0, seconds / run.seconds)) * (width - AXIS);
    const limits = [run, load].flatMap(it => this.limits(it)), range = [...values, ...limits.map(it => it.limit_ms)];
    const y = logarithmic(Math.min(...range), Math.max(...range), LATENCY_BOTTOM, LATENCY_TOP);
    const low = linear(Math.max(...alike.flatMap(it => [rate(it, "acknowledged"), rate(it, "consumed")])), RATE_BOTTOM, RATE_TOP);
    const svg = element("svg", { viewBox: `0 0 ${width} ${RATE_BOTTOM + 22}`, role: "img" }, ...this.marks(run, x));
    /** @param {number} at @param {string} text */
    const rule = (at, text) => svg.append(element("line", { class: "grid", x1: AXIS, x2: width, y1: at, y2: at }),
      element("text", { x: AXIS - 7, y: at + 4, "text-anchor": "end" }, text));
    svg.append(element("rect", { x: 0, width, y: LATENCY_BOTTOM + 1, height: RATE_TOP - LATENCY_BOTTOM - 2, fill: "var(--card)" }),
      ...limits.map(it => element("line", { class: `limit ${it.objective.startsWith("ack") ? "ack" : "end"}`,
        x1: x(it.from), x2: x(it.until), y1: y(it.limit_ms), y2: y(it.limit_ms) })));
    y.ticks.forEach(it => rule(y(it), ms(it)));
    for (const it of [0, Math.max(...low.ticks)]) rule(low(it), it.toLocaleString("en", { notation: "compact" }) + "/s");
    for (const it of linear(run.seconds / unit, 0, 1).ticks.filter(tick => tick * unit <= run.seconds)) {
      svg.append(element("text", { x: x(it * unit), y: RATE_BOTTOM + 16, "text-anchor": x(it * unit) > width - 20 ? "end" : "middle" }, number(it) + suffix));
    }
    /** A moment without a value leaves a gap. @param {string} kind @param {(it: Moment) => ?number} place */
    const steps = (kind, place) => svg.append(element("path", { class: "line " + kind, d: moments.map((it, at) => place(it) === null ? ""
      : `${at && place(moments[at - 1]) !== null ? "L" : "M"}${x(it.second).toFixed(1)},${place(it)?.toFixed(1)}H${x(it.second + it.further_seconds + 1).toFixed(1)}`).join("") }));
    for (const at of [2, 1]) {
      steps(at > 1 ? "end thin" : "end", it => it.end_to_end_ms[at] ? y(it.end_to_end_ms[at]) : null);
      steps(at > 1 ? "ack thin" : "ack", it => it.ack_ms[at] ? y(it.ack_ms[at]) : null);
    }
    if (load.end_to_end.count) steps("end", it => low(rate(it, "consumed")));
    steps("ack", it => low(rate(it, "acknowledged")));
    for (const it of moments) {
      const column = element("rect", { x: x(it.second), width: x(it.second + it.further_seconds + 1) - x(it.second), y: 0, height: RATE_BOTTOM, fill: "transparent" });
      tip(column, `at ${number(it.second / unit)}${suffix}: ${number(rate(it, "acknowledged"))} records/s, ${it.errors} errors\n`
        + `acknowledged: p99 ${ms(it.ack_ms[1])}, max ${ms(it.ack_ms[2])}\nend to end: p99 ${ms(it.end_to_end_ms[1])}, max ${ms(it.end_to_end_ms[2])}`);
      svg.append(column);
    }
    return [element("figure", { class: "card" }, element("h3", {}, `Latency and rate over time: ${load === run ? "all loads" : load.name}`),
      element("figcaption", {}, key("--ack", "acknowledged"), key("--end", "consumed"), ...(run.events ? [key("--event", "event, until recovery")] : []),
        " Thick: p99. Thin: maximum. Dashed: objective."), svg)];
  }
}
