// Builds elements, and updates the page to match them. All content passes through `append`, which makes strings into
// text nodes: no name or value can become markup.

/** @typedef {Record<string, string | number | boolean | null | undefined | ((event: never) => unknown)>} Attributes */

const HANDLERS = /** @type {const} */ (["onclick", "oninput", "onsubmit"]);
/** Control characters, and characters that are invisible or look like a plain space. */
const HIDDEN = /(?![ \n\t])[\p{Cc}\p{Z}\p{Default_Ignorable_Code_Point}]/gu;

/**
 * Creates an HTML element. The attribute `data-key` identifies it among its siblings for `patch`.
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Attributes} [attributes]
 * @param {Child[]} children
 */
export function h(tag, attributes = {}, ...children) {
  return fill(document.createElement(tag), attributes, children);
}

/**
 * Creates an SVG element.
 * @param {keyof SVGElementTagNameMap} tag
 * @param {Attributes} attributes
 * @param {Child[]} children
 */
export function svg(tag, attributes, ...children) {
  return fill(document.createElementNS("http://www.w3.org/2000/svg", tag), attributes, children);
}

/**
 * Replaces hidden characters by escapes, so that two different names never look the same.
 * @param {string} text
 */
export function escapeHidden(text) {
  return text.replace(HIDDEN, (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`);
}

/**
 * @template {Element} E
 * @param {E} element
 * @param {Attributes} attributes
 * @param {Child} children
 */
function fill(element, attributes, children) {
  for (const [name, value] of Object.entries(attributes)) {
    if (typeof value === "function") Object.assign(element, { [name]: value });
    else if (value === true) element.setAttribute(name, "");
    else if (value !== false && value != null) element.setAttribute(name, String(value));
  }
  append(element, children);
  return element;
}

/**
 * @param {ParentNode} parent
 * @param {Child} child
 */
function append(parent, child) {
  if (Array.isArray(child)) for (const item of child) append(parent, item);
  else if (child instanceof Node) parent.append(child);
  else if (child !== false && child != null && child !== "") parent.append(escapeHidden(String(child)));
}

/**
 * Gives `parent` this content. It changes only what differs, so focus, selection and typed text survive a refresh.
 * @param {Element} parent
 * @param {Child} content
 */
export function patch(parent, content) {
  const fragment = document.createDocumentFragment();
  append(fragment, content);
  patchChildren(parent, fragment);
}

/**
 * @param {Node} parent
 * @param {Node} model
 */
function patchChildren(parent, model) {
  const unused = Map.groupBy(parent.childNodes, identity);
  const children = [...model.childNodes].map((wanted) => {
    const existing = unused.get(identity(wanted))?.shift();
    if (existing) patchNode(existing, wanted);
    return existing ?? wanted;
  });
  // Removing comes first, because an element that has to be moved loses the focus.
  for (const node of [...unused.values()].flat()) node.remove();
  let next = parent.firstChild;
  for (const child of children) {
    if (child === next) next = child.nextSibling;
    else parent.insertBefore(child, next);
  }
}

/** @param {Node} node */
function identity(node) {
  return node instanceof Element ? `${node.nodeName} ${node.getAttribute("data-key") ?? ""}` : node.nodeName;
}

/**
 * @param {Node} node
 * @param {Node} model
 */
function patchNode(node, model) {
  if (!(node instanceof Element && model instanceof Element)) {
    if (node.nodeValue !== model.nodeValue) node.nodeValue = model.nodeValue;
    return;
  }
  for (const name of node.getAttributeNames()) {
    // The reader has opened a <details>.
    if (!model.hasAttribute(name) && name !== "open") node.removeAttribute(name);
  }
  for (const { name, value } of model.attributes) {
    if (node.getAttribute(name) !== value) node.setAttribute(name, value);
  }
  if (node instanceof HTMLElement && model instanceof HTMLElement) {
    for (const handler of HANDLERS) Object.assign(node, { [handler]: model[handler] });
  }
  if (node instanceof HTMLInputElement && model.hasAttribute("value") && node !== document.activeElement) {
    node.value = node.defaultValue;
  }
  patchChildren(node, model);
}
