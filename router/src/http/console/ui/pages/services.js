// The list of services, and one service with its instances.

import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, number, portion } from "../lib/format.js";
import { query } from "../lib/routes.js";
import { contains, instancesOf, list, ROWS, SERVICES, scan } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { empty, heading, loaded, panel, sheet, table } from "../parts/layout.js";
import { choice, listParams, listSheet, nameFilter, pager, searchLimit } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { link, name, since, status } from "../parts/text.js";

/** @type {Record<Api.Instance["health"], Tone>} */
const HEALTH = { passing: "good", warning: "warn", critical: "bad" };
/** In a list with more instances, the critical ones are also shown by themselves. */
const SHORT_LIST = 10;

/** @param {Route} route */
export function servicesPage({ params }) {
  const command = "wardlock service register api --address 10.0.0.7 --port 8080";
  const shown = choice("show", [
    ["", "All"],
    ["critical", "With critical instances"],
  ]);
  return [
    heading("Services", null, [shown, nameFilter()]),
    params.get("show") === "critical"
      ? listSheet(criticalServices(), servicesTable, "affected service")
      : listSheet(list(SERVICES, listParams()), servicesTable, "service", command),
  ];
}

function criticalServices() {
  const { q, ...params } = listParams();
  /** @param {Api.Service} row */
  const matches = (row) => row.healthy < row.total && contains(row.service, q ?? "");
  return scan(SERVICES, params, { text: `critical ${q ?? ""}`, matches, limit: ROWS });
}

/** @param {Api.Service[]} services */
export function servicesTable(services) {
  return table("Services", services, (service) => service.service, [
    { title: "Service", cell: (service) => link("services", service.service) },
    { title: "Health", cell: health },
    { title: "Instances", kind: "number", cell: (service) => number(service.total) },
  ]);
}

/**
 * @param {string} service
 * @param {Route} route
 */
export function servicePage(service, { params }) {
  /** @type {Resource<Api.Instances>} */
  const list = poll(`${pathOf("services", service)}${query({ after: params.get("after") })}`);
  const content = loaded(list, (page) => [
    page.instances.length > 0 ? instancesTable(page.instances) : empty("No instance is registered."),
    pager(page),
  ]);
  const { data } = list;
  return [
    heading(name(service, Infinity), data?.total ? health(data) : null),
    data && data.healthy < data.total && data.total > SHORT_LIST && criticalPanel(service, data.total - data.healthy),
    sheet(content),
  ];
}

/**
 * @param {string} service
 * @param {number} total The number of its critical instances.
 */
function criticalPanel(service, total) {
  const matches = (/** @type {Api.Instance} */ instance) => instance.health === "critical";
  const found = scan(instancesOf(service), {}, { text: "critical", matches, limit: ROWS });
  const content = loaded(found, (page) => [
    instancesTable(page.rows, "Critical instances"),
    searchLimit(page, "instance"),
  ]);
  return panel("Critical instances", content, found.data && portion(found.data.rows.length, total, "instance"));
}

/** @param {Api.Service} service */
function health({ healthy, total }) {
  if (healthy === total) return status("good", "Healthy");
  if (healthy === 0) return status("bad", "No healthy instance");
  return status("warn", `${number(total - healthy)} of ${count(total, "instance")} critical`);
}

/** @param {Api.Instance[]} instances */
function instancesTable(instances, label = "Instances") {
  return table(label, instances, (instance) => instance.instanceId, [
    { title: "Instance", cell: (instance) => name(instance.instanceId) },
    { title: "Health", cell: (instance) => status(HEALTH[instance.health], capitalize(instance.health)) },
    {
      title: "Address",
      cell: ({ address, port }) => name(`${address.includes(":") ? `[${address}]` : address}:${port}`),
    },
    { title: "Tags", kind: "minor", cell: ({ tags }) => tags.map((tag) => h("span", { class: "tag" }, name(tag))) },
    { title: "Details", kind: "minor", cell: (instance) => metadata(instance.metadata) },
    { title: "Weight", kind: "number minor", cell: (instance) => number(instance.weight) },
    { title: "Age", kind: "number minor", cell: (instance) => since(instance.registeredAt) },
  ]);
}
