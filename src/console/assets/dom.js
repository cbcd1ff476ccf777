// Builds elements. Strings always become text nodes: the page's policy forbids markup from strings.

/** @typedef {Node | string | null | undefined | false} Child */
/** @typedef {Record<string, string | number | boolean | null | undefined>} Attributes */
/**
 * A piece of a page that shows the latest response.
 * @typedef {{ element: Element, update: (data: any) => void }} Widget
 */
/**
 * @typedef {object} Page
 * @property {string} title
 * @property {string} [view] The API's view that is polled.
 * @property {Child[]} [tools] Controls beside the title.
 * @property {(Widget | false)[]} widgets
 */
/** @typedef {{ has_registry: boolean, records_refusal: string | null, changes_refusal: string | null, administration_refusal: string | null }} Viewer */

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {E}
 */
function filled(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== false && value != null) element.setAttribute(name, value === true ? "" : String(value));
  }
  fill(element, ...children);
  return element;
}

/**
 * @param {Element} element
 * @param {Child[]} children
 */
export function fill(element, ...children) {
  element.replaceChildren(...children.flatMap((child) => (child ? [child] : [])));
}

/**
 * @template {keyof HTMLElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[T]}
 */
export function html(tag, attributes, ...children) {
  return filled(document.createElement(tag), attributes, children);
}

/**
 * @template {keyof SVGElementTagNameMap} T
 * @param {T} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 * @returns {SVGElementTagNameMap[T]}
 */
export function svg(tag, attributes, ...children) {
  return filled(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * @param {string} label
 * @param {() => unknown} act
 * @returns {HTMLButtonElement}
 */
export function button(label, act) {
  const element = html("button", { type: "button" }, label);
  element.addEventListener("click", act);
  return element;
}

/**
 * Shows the words between backticks as code.
 * @param {string} text
 * @returns {Child[]}
 */
export function sentence(text) {
  return text.split("`").map((words, at) => (at % 2 ? html("code", {}, words) : words));
}

/**
 * A widget that is built again when its content changes, so that a selection survives a poll.
 * @param {Element} element
 * @param {(data: any) => Child[]} build
 * @returns {Widget}
 */
export function rebuilt(element, build) {
  return {
    element,
    update(data) {
      const next = /** @type {Element} */ (element.cloneNode());
      fill(next, ...build(data));
      if (!next.isEqualNode(element)) fill(element, ...next.childNodes);
    },
  };
}

/**
 * @param {string} className
 * @param {Widget[]} widgets
 * @returns {Widget}
 */
export function together(className, ...widgets) {
  const element = html("div", { class: className }, ...widgets.map((widget) => widget.element));
  return { element, update: (data) => widgets.forEach((widget) => widget.update(data)) };
}

/**
 * Shows one part of a response with these widgets, or the reason why the part is missing.
 * @param {string} name
 * @param {(Widget | false)[]} widgets
 * @returns {Widget}
 */
export function part(name, ...widgets) {
  const content = together("", ...widgets.filter((widget) => widget !== false));
  const notes = rebuilt(html("div", {}), (data) => [
    data.error && refusal(data.status === 403 ? `You may not see the ${name}` : `Could not show the ${name}`, data.error),
    ...(data.notes ?? []).map((/** @type {string} */ note) => html("p", { class: "note" }, `Note: ${note}`)),
  ]);
  const element = html("div", { class: "part", hidden: true }, content.element, notes.element);
  return {
    element,
    update(response) {
      const data = response[name];
      element.hidden = false;
      content.element.toggleAttribute("hidden", Boolean(data.error));
      notes.update(data);
      if (!data.error) content.update(data);
    },
  };
}

/**
 * @param {string} subject
 * @param {string} reason
 * @returns {HTMLElement}
 */
export function refusal(subject, reason) {
  return html("p", { class: "card refusal" }, html("b", {}, `${subject}: `), ...sentence(reason));
}

/**
 * @param {(data: any) => [string, string, (string | false)?, (string | false)?][]} values Each with a label, a tone and a remark.
 * @returns {Widget}
 */
export function tiles(values) {
  return rebuilt(html("dl", { class: "tiles" }), (data) =>
    values(data).map(([label, value, tone, remark]) =>
      html("div", { class: "card" }, html("dt", {}, label), html("dd", { class: tone }, value, remark && html("small", {}, remark))),
    ),
  );
}
