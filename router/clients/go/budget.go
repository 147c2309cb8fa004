package wardlock

import (
	"sync"
	"time"
)

// The budget has room for retryBurst retries, and gets one more in each retryInterval.
const (
	retryBurst    = 10_000
	retryInterval = 5 * time.Millisecond
)

// A retryBudget limits the retries after "overloaded", which would otherwise multiply the load that has caused them.
type retryBudget struct {
	mu     sync.Mutex
	fullAt time.Time
}

// take reports whether there is room for a retry.
func (b *retryBudget) take(now time.Time) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	used := max(b.fullAt.Sub(now), 0) + retryInterval
	if used > retryBurst*retryInterval {
		return false
	}
	b.fullAt = now.Add(used)
	return true
}
