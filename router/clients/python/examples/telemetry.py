"""Feeds the client's events to OpenTelemetry, and prints the metrics.

Install `opentelemetry-sdk`, start `wardlock dev`, then run `python telemetry.py`.
"""

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import ConsoleMetricExporter, PeriodicExportingMetricReader

import wardlock

provider = MeterProvider([PeriodicExportingMetricReader(ConsoleMetricExporter())])
meter = provider.get_meter("wardlock")
events = meter.create_counter("wardlock.client.events")
waits = meter.create_histogram("wardlock.client.wait.duration", unit="s")


def record(event: wardlock.ClientEvent) -> None:
    """Leave the names of locks out, because each would become a time series."""
    if event.kind == "waited":
        waits.record(event.duration, {"acquired": event.acquired})
    else:
        events.add(1, {"kind": event.kind, "code": event.code})


with wardlock.Client(on_event=record) as client, client.lock("reports/weekly"):
    client.lock("reports/weekly").try_acquire()
provider.shutdown()
