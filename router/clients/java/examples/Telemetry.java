import io.opentelemetry.api.common.Attributes;
import io.opentelemetry.api.metrics.Meter;
import io.opentelemetry.exporter.logging.LoggingMetricExporter;
import io.opentelemetry.sdk.metrics.SdkMeterProvider;
import io.opentelemetry.sdk.metrics.export.PeriodicMetricReader;
import io.wardlock.ClientEvent;
import io.wardlock.Wardlock;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;

/**
 * Turns the events of a client into OpenTelemetry metrics, takes a lock, and logs the metrics.
 *
 * <p>{@code pom.xml} has the libraries that it needs.
 */
final class Telemetry {
    /** The names of locks are no attributes, because there can be any number of them. */
    static Consumer<ClientEvent> metrics(Meter meter) {
        var waits = meter.histogramBuilder("wardlock.client.wait").setUnit("s").build();
        var holds = meter.histogramBuilder("wardlock.client.hold").setUnit("s").build();
        var events = meter.counterBuilder("wardlock.client.events").build();
        return event -> {
            var attributes = Attributes.builder();
            if (event instanceof ClientEvent.Waited waited) {
                waits.record(waited.duration().toNanos() / 1e9, attributes.put("acquired", waited.acquired()).build());
                return;
            }
            if (event instanceof ClientEvent.Released released) {
                holds.record(released.duration().toNanos() / 1e9);
                return;
            }
            if (event instanceof ClientEvent.Retry retry) {
                attributes.put("code", retry.code());
            }
            events.add(1, attributes.put("kind", event.getClass().getSimpleName()).build());
        };
    }

    public static void main(String[] args) {
        var reader = PeriodicMetricReader.create(LoggingMetricExporter.create());
        try (var provider = SdkMeterProvider.builder().registerMetricReader(reader).build()) {
            // Events arrive on another thread, and this short program must not end before them.
            var recorded = new CompletableFuture<ClientEvent>();
            var listener = metrics(provider.get("wardlock")).andThen(event -> {
                if (event instanceof ClientEvent.Waited) {
                    recorded.complete(event);
                }
            });
            try (var client = Wardlock.builder().onEvent(listener).connect()) {
                client.runWithLock("reports/daily", lock -> recorded.join());
            }
        }
    }
}
