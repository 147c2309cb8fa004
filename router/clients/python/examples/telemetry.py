"""Feeds the client's events to OpenTelemetry, and prints the spans and the metrics.

Install `opentelemetry-sdk`, start `wardlock dev`, then run `python telemetry.py`.
"""

import time

from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import ConsoleMetricExporter, PeriodicExportingMetricReader
from opentelemetry.sdk.trace import TracerProvider
from opentelemetry.sdk.trace.export import ConsoleSpanExporter, SimpleSpanProcessor

import wardlock

provider = MeterProvider([PeriodicExportingMetricReader(ConsoleMetricExporter())])
meter = provider.get_meter("wardlock")
events = meter.create_counter("wardlock.client.events")
waits = meter.create_histogram("wardlock.client.wait.duration", unit="s")
holds = meter.create_histogram("wardlock.client.hold.duration", unit="s")
traces = TracerProvider()
traces.add_span_processor(SimpleSpanProcessor(ConsoleSpanExporter()))
tracer = traces.get_tracer("wardlock")


def record(event: wardlock.ClientEvent) -> None:
    """Leave the names of locks out of the metrics, because each would become a time series."""
    if event.kind == "waited":
        waits.record(event.duration, {"acquired": event.acquired})
    elif event.kind == "released":
        holds.record(event.duration)
    else:
        events.add(1, {"kind": event.kind, "code": event.code})
        return
    # The parent is the span that was current at the acquire.
    began = time.time_ns() - int(event.duration * 1e9)
    tracer.start_span(f"wardlock {event.kind}", start_time=began, attributes={"lock": event.name}).end()


with wardlock.Client(on_event=record) as client, tracer.start_as_current_span("report"), client.lock("reports/weekly"):
    client.lock("reports/weekly").try_acquire()
provider.shutdown()
