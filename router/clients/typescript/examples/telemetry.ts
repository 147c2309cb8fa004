// Feeds the client's events to OpenTelemetry, and prints the metrics.
//
// Start `wardlock dev`, run `npm run build`, then `node build/examples/telemetry.js`. `WARDLOCK_SERVER` names another
// cluster.

import { ConsoleMetricExporter, MeterProvider, PeriodicExportingMetricReader } from "@opentelemetry/sdk-metrics";
import { type ClientEvent, Wardlock } from "wardlock";

const reader = new PeriodicExportingMetricReader({ exporter: new ConsoleMetricExporter() });
const provider = new MeterProvider({ readers: [reader] });
const meter = provider.getMeter("wardlock");
const events = meter.createCounter("wardlock.events");
const waits = meter.createHistogram("wardlock.wait.duration", { unit: "ms" });
const holds = meter.createHistogram("wardlock.hold.duration", { unit: "ms" });

/** The names of locks are not attributes, because each would make a time series. */
function onEvent(event: ClientEvent): void {
  if (event.kind === "waited") waits.record(event.duration, { acquired: event.acquired });
  else if (event.kind === "released") holds.record(event.duration);
  else if (event.kind === "retry") events.add(1, { kind: event.kind, code: event.code });
  else events.add(1, { kind: event.kind });
}

const client = new Wardlock(undefined, { onEvent });
await client.locks.request("reports/weekly", (lock) => console.log(`fencing token ${lock.token}`));
await client.close();
await provider.shutdown();
