// Package metrics shows how to feed a client's events to OpenTelemetry:
//
//	hook, err := metrics.Hook(otel.Meter("wardlock"))
//	...
//	client, err := wardlock.Dialer{OnEvent: hook}.Dial(ctx)
package metrics

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"

	wardlock "example.invalid/wardlock/router/clients/go"
)

// Hook returns a function that records the time of each wait and hold, and counts the other events. It leaves out the
// names of locks, because each would become a time series.
func Hook(meter metric.Meter) (func(wardlock.ClientEvent), error) {
	events, eventsErr := meter.Int64Counter("wardlock.client.events")
	waits, waitsErr := meter.Float64Histogram("wardlock.client.wait.duration", metric.WithUnit("s"),
		metric.WithExplicitBucketBoundaries(0.001, 0.01, 0.1, 1, 10, 100))
	holds, holdsErr := meter.Float64Histogram("wardlock.client.hold.duration", metric.WithUnit("s"),
		metric.WithExplicitBucketBoundaries(0.001, 0.01, 0.1, 1, 10, 100))
	return func(e wardlock.ClientEvent) {
		ctx := context.Background()
		switch e.Type {
		case wardlock.EventWaited:
			waits.Record(ctx, e.Duration.Seconds(), metric.WithAttributes(attribute.Bool("acquired", e.Acquired)))
		case wardlock.EventReleased:
			holds.Record(ctx, e.Duration.Seconds())
		default:
			events.Add(ctx, 1, metric.WithAttributes(attribute.String("type", string(e.Type)), attribute.String("code", string(e.Code))))
		}
	}, errors.Join(eventsErr, waitsErr, holdsErr)
}
