// The addresses of pages. They are behind `#`, where any name survives and no proxy logs it.

/** @typedef {Record<string, string | number | null | undefined>} Params */

/**
 * A query string with its `?`. Parameters without a value are left out.
 * @param {Params} params
 */
export function query(params) {
  const given = Object.entries(params).filter(([, value]) => value != null && value !== "");
  return given.length > 0 ? `?${given.map(([key, value]) => `${key}=${encode(String(value))}`).join("&")}` : "";
}

/**
 * The address of a section, or of one thing in it.
 * @param {string} section
 * @param {string | number | null} [name]
 * @param {Params} [params]
 */
export function href(section, name = null, params = {}) {
  const path = name === null ? section : `${section}/${encode(String(name))}`;
  return `#/${path}${query(params)}`.replaceAll("%2F", "/");
}

/**
 * The address of the current page with other parameters.
 * @param {Params} changes
 */
export function hrefWith(changes) {
  const { section, name, params } = currentRoute();
  return href(section, name, { ...Object.fromEntries(params), ...changes });
}

/** @returns {Route} */
export function currentRoute() {
  const [, section = "", name, params] = /^#\/([^/?]*)(?:\/([^?]+)?)?(?:\?(.*))?$/.exec(location.hash) ?? [];
  return { section, name: name === undefined ? null : decode(name), params: new URLSearchParams(params) };
}

/**
 * Also escapes the punctuation at which chat programs end a link.
 * @param {string} text
 */
function encode(text) {
  const escaped = encodeURIComponent(text.toWellFormed());
  return escaped.replace(/[!'()*]|\.$/g, (mark) => `%${mark.charCodeAt(0).toString(16).toUpperCase()}`);
}

/**
 * An address that was typed by hand may have a bare `%`.
 * @param {string} text
 */
function decode(text) {
  try {
    return decodeURIComponent(text);
  } catch {
    return text;
  }
}
