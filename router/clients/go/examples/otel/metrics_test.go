package metrics

import (
	"testing"
	"time"

	"go.opentelemetry.io/otel/sdk/metric"
	"go.opentelemetry.io/otel/sdk/metric/metricdata"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func TestEventsBecomeMetrics(t *testing.T) {
	reader := metric.NewManualReader()
	hook := must(Hook(metric.NewMeterProvider(metric.WithReader(reader)).Meter("wardlock")))
	client := must(wardlock.Dialer{OnEvent: hook}.Dial(t.Context(), wardlocktest.New(t).URL))
	defer client.Close()
	wardlocktest.Lose(t, must(client.Lock(t.Context(), "a")))

	counts := map[string]int64{}
	for deadline := time.Now().Add(time.Minute); counts["connected"] == 0 || counts["waited"] != 1 || counts["lost"] != 1; {
		time.Sleep(10 * time.Millisecond)
		var collected metricdata.ResourceMetrics
		if err := reader.Collect(t.Context(), &collected); err != nil || time.Now().After(deadline) {
			t.Fatalf("got %v, %v", counts, err)
		}
		for _, scope := range collected.ScopeMetrics {
			for _, m := range scope.Metrics {
				switch data := m.Data.(type) {
				case metricdata.Histogram[float64]:
					counts["waited"] = int64(data.DataPoints[0].Count)
				case metricdata.Sum[int64]:
					for _, point := range data.DataPoints {
						kind, _ := point.Attributes.Value("type")
						counts[kind.AsString()] = point.Value
					}
				}
			}
		}
	}
}
