// The list of services, and one service with its instances.

import { pathOf } from "../lib/api.js";
import { h } from "../lib/dom.js";
import { capitalize, count, number } from "../lib/format.js";
import { query } from "../lib/routes.js";
import { list, SERVICES } from "../lib/scan.js";
import { poll } from "../lib/store.js";
import { empty, heading, loaded, sheet, table } from "../parts/layout.js";
import { listParams, listSheet, nameFilter, pager } from "../parts/lists.js";
import { metadata } from "../parts/secrets.js";
import { link, name, since, status } from "../parts/text.js";

/** @type {Record<Api.Instance["health"], Tone>} */
const HEALTH = { passing: "good", warning: "warn", critical: "bad" };

export function servicesPage() {
  const command = "wardlock service register api --address 10.0.0.7 --port 8080";
  return [
    heading("Services", null, nameFilter()),
    listSheet(list(SERVICES, listParams()), servicesTable, "service", command),
  ];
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
  return [heading(name(service, Infinity), list.data?.total ? health(list.data) : null), sheet(content)];
}

/** @param {Api.Service} service */
function health({ healthy, total }) {
  if (healthy === total) return status("good", "Healthy");
  if (healthy === 0) return status("bad", "No healthy instance");
  return status("warn", `${number(total - healthy)} of ${count(total, "instance")} critical`);
}

/** @param {Api.Instance[]} instances */
function instancesTable(instances) {
  return table("Instances", instances, (instance) => instance.instanceId, [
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
