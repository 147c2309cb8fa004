// The list of configuration paths, and one path with its versions and their differences.

import { editValue, rollBack } from "../actions/config.js";
import { may } from "../lib/access.js";
import { pathOf } from "../lib/api.js";
import { compare } from "../lib/diff.js";
import { h } from "../lib/dom.js";
import { size } from "../lib/format.js";
import { href } from "../lib/routes.js";
import { CONFIGS, list } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { indentCompactJson, NO_VALUE, readValue, versionPath } from "../lib/values.js";
import { diffView } from "../parts/difference.js";
import { action, empty, heading, loaded, panel, pending, sheet, table } from "../parts/layout.js";
import { listParams, listSheet, nameFilter } from "../parts/lists.js";
import { isRevealed, revealButton } from "../parts/secrets.js";
import { link, name, quiet, relative, status } from "../parts/text.js";
import { valueView } from "../parts/value.js";

/** One button shows all versions of a path. */
const VALUES = "values";

export function configsPage() {
  const command = "wardlock config set limits/web 100";
  return [
    heading("Configuration", null, nameFilter()),
    listSheet(list(CONFIGS, listParams()), configsTable, "path", command),
  ];
}

/** @param {Api.Configs["configs"]} configs */
export function configsTable(configs) {
  return table("Paths", configs, (config) => config.path, [
    { title: "Path", cell: (config) => link("config", config.path) },
    { title: "Type", kind: "minor", cell: (config) => quiet(name(config.contentType ?? "")) },
    { title: "Size", kind: "number minor", cell: (config) => size(config.size) },
    { title: "Version", kind: "number", cell: (config) => config.version },
    { title: "Changed", kind: "number", cell: (config) => relative(config.updatedAt) },
  ]);
}

/**
 * @param {string} path
 * @param {Route} route
 */
export function configPage(path, { params }) {
  /** @type {Resource<Api.Versions>} */
  const list = poll(`${pathOf("config", path)}?versions`);
  const title = name(path, Infinity);
  const mayWrite = may("write", "config", path);
  if (list.error?.code === "no-such-path") {
    const create = mayWrite && action("Set a value", () => editValue(path, 0), "e");
    return [heading(title, null, create), sheet(empty("This path has no value."))];
  }
  const versions = list.data?.versions ?? [];
  const [latest] = versions;
  if (!latest) return [heading(title), sheet(pending(list))];

  const wanted = params.get("version");
  const shown = wanted ? versions.find(({ version }) => String(version) === wanted) : latest;
  const summary = latest.deleted
    ? status("warn", "Deleted ", relative(latest.updatedAt))
    : quiet(`Version ${latest.version}, changed `, relative(latest.updatedAt));
  const details = shown
    ? versionPanels(path, shown, versions, mayWrite)
    : sheet(empty(["Version ", name(wanted ?? ""), " is not stored."]));
  return [
    heading(title, summary, mayWrite && action("Edit", () => editValue(path, latest.version), "e")),
    h(
      "div",
      { class: "with-aside", "data-key": "versions" },
      h("div", {}, details),
      panel(
        "Versions",
        loaded(list, () => versionsTable(path, versions, shown)),
      ),
    ),
  ];
}

/**
 * @param {string} path
 * @param {Api.Version} shown
 * @param {Api.Version[]} versions The newest comes first.
 * @param {boolean} mayWrite
 */
function versionPanels(path, shown, versions, mayWrite) {
  const latest = versions[0] ?? shown;
  const previous = versions[versions.indexOf(shown) + 1];
  const canRollBack = mayWrite && shown !== latest && !shown.deleted;
  const aside = [
    name(shown.contentType ?? ""),
    revealButton(VALUES, "the value"),
    canRollBack && action("Roll back to it", () => rollBack(path, shown.version, latest.version)),
  ];
  const title = `Version ${shown.version}${shown === latest ? " (current)" : ""}`;
  const deletion = shown.deleted && empty("This version is a deletion.");
  if (!isRevealed(VALUES))
    return panel(title, deletion || empty("The value is hidden, because it may be a secret."), aside);
  const difference = previous && loaded(differenceOf(path, previous, shown), diffView);
  return [
    panel(title, deletion || loaded(shownValue(path, shown), valueView), aside),
    previous && panel(`Difference from version ${previous.version}`, difference),
  ];
}

/**
 * A version never changes, so it is read once.
 * @param {string} path
 * @param {Api.Version} version
 */
function shownValue(path, version) {
  const load = async () => {
    const value = await valueAt(path, version);
    return { data: { ...value, indented: indentCompactJson(value) } };
  };
  return poll(versionPath(path, version.version), { everyMs: Infinity, load });
}

/**
 * @param {string} path
 * @param {Api.Version} before
 * @param {Api.Version} after
 */
function differenceOf(path, before, after) {
  const load = async () => ({ data: await compare(await valueAt(path, before), await valueAt(path, after)) });
  return poll(`difference ${before.version} ${versionPath(path, after.version)}`, { everyMs: Infinity, load });
}

/**
 * @param {string} path
 * @param {Api.Version} version
 */
async function valueAt(path, { version, deleted }) {
  return deleted ? NO_VALUE : (await readValue(versionPath(path, version))).data;
}

/**
 * @param {string} path
 * @param {Api.Version[]} versions
 * @param {Api.Version | undefined} shown
 */
function versionsTable(path, versions, shown) {
  /** @param {Api.Version} entry */
  const versionLink = (entry) => {
    const target = href("config", path, { version: entry.version });
    return h("a", { href: target, "aria-current": entry === shown && "true" }, `Version ${entry.version}`);
  };
  return table("Versions", versions, (entry) => entry.version, [
    { title: "Version", cell: versionLink },
    { title: "Size", kind: "number", cell: (entry) => (entry.deleted ? quiet("deleted") : size(entry.size)) },
    { title: "Changed", kind: "number", cell: (entry) => relative(entry.updatedAt) },
  ]);
}
