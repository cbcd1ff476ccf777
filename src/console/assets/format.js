// Turns values into text. A missing value becomes a dash.

/** @typedef {(value: number | null) => string} NumberFormat */

const NONE = "–";

/**
 * @param {number} value
 * @returns {string}
 */
function short(value) {
  return String(Math.abs(value) >= 100 ? Math.round(value) : Number(value.toPrecision(3)));
}

/** @type {NumberFormat} */
export const count = (value) => (value == null ? NONE : Math.round(value).toLocaleString("en"));

/** @type {NumberFormat} */
export function compact(value) {
  return value == null ? NONE : value.toLocaleString("en", { notation: "compact", maximumSignificantDigits: 3 });
}

/** @type {NumberFormat} */
export function bytes(value) {
  if (value == null) return NONE;
  const unit = Math.min(5, Math.max(0, Math.floor(Math.log2(value + 0.5) / 10)));
  return `${short(value / 1024 ** unit)} ${["B", "KiB", "MiB", "GiB", "TiB", "PiB"][unit]}`;
}

/** @type {NumberFormat} */
export const byteRate = (value) => (value == null ? NONE : `${bytes(value)}/s`);

/** @type {NumberFormat} */
export function seconds(value) {
  if (value == null) return NONE;
  if (value === 0) return "0 s";
  /** @type {[number, number, string][]} */
  const units = [[0.001, 1e-6, "µs"], [1, 0.001, "ms"], [120, 1, "s"], [7200, 60, "min"], [172800, 3600, "h"]];
  const [, size, unit] = units.find(([limit]) => value < limit) ?? [0, 86400, "d"];
  return `${short(value / size)} ${unit}`;
}

/** @type {NumberFormat} */
export const percent = (value) => (value == null ? NONE : `${Math.round(100 * value)} %`);

/**
 * The local time, with the date and milliseconds if `isExact`.
 * @param {number} millis
 * @param {boolean} [isExact]
 * @returns {string}
 */
export function time(millis, isExact = false) {
  const local = new Date(millis - 60000 * new Date(millis).getTimezoneOffset());
  if (millis < 0 || Number.isNaN(local.getTime())) return NONE;
  const text = local.toISOString().replace("T", " ");
  return isExact ? text.slice(0, -1) : text.slice(-13, -5);
}

/**
 * @param {unknown} value
 * @returns {string}
 */
export function plain(value) {
  if (Array.isArray(value)) return value.join(", ") || NONE;
  return value == null || value === "" ? NONE : String(value);
}

/** @type {(name: string | null) => string} */
export const schemaType = (name) => ({ AVRO: "Avro", JSON: "JSON Schema", PROTOBUF: "Protobuf" })[name ?? ""] ?? NONE;

/**
 * Indents JSON, and returns other text unchanged. The tokens are kept as they are written, since
 * parsing would round large numbers.
 * @param {string} text
 * @returns {string}
 */
export function indented(text) {
  try {
    JSON.parse(text);
  } catch {
    return text;
  }
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, 20))}`;
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\s*\}|\[\s*\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") {
      depth += 1;
      return token + line();
    }
    if (token === "}" || token === "]") {
      depth -= 1;
      return line() + token;
    }
    return { ",": `,${line()}`, ":": ": " }[token] ?? token.trim();
  });
}

/**
 * @param {string} hex
 * @returns {string} Lines of 16 bytes, each with its position and its printable characters.
 */
export function hexDump(hex) {
  const lines = (hex.match(/.{1,32}/g) ?? []).map((line, at) => {
    const pairs = line.match(/../g) ?? [];
    const letters = pairs.map((pair) => String.fromCharCode(parseInt(pair, 16))).join("").replace(/[^ -~]/g, ".");
    return `${(16 * at).toString(16).padStart(4, "0")}  ${pairs.join(" ").padEnd(47)}  ${letters}`;
  });
  return lines.join("\n");
}
