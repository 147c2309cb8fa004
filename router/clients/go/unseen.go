package wardlock

import (
	"fmt"
	"time"
)

const (
	// reportDelay is the time for which the client collects failures before it reports them.
	reportDelay = 500 * time.Millisecond
	// maxReported is the highest count that a gateway takes at once.
	maxReported = 1_000_000
	// slowCall is the time after which a caller that cancels has waited long enough to call that a failure.
	slowCall = 100 * time.Millisecond
)

// countUnseenFailure reports an acquire that has failed without a gateway's knowledge, so that the cluster's metrics show
// what its clients see.
func (l *link) countUnseenFailure() {
	if l.unseenFailures.Add(1) == 1 {
		time.AfterFunc(reportDelay, l.reportFailures)
	}
}

func (l *link) reportFailures() {
	if s := l.openSocket(); s != nil {
		s.notify(fmt.Sprintf(`{"failed":%d}`, min(l.unseenFailures.Swap(0), maxReported)))
	} else if l.ctx.Err() == nil {
		time.AfterFunc(reportDelay, l.reportFailures)
	}
}

// abandonLate abandons an acquire whose caller has waited for long. The gateway counts a failure unless the lock was busy.
func (s *socket) abandonLate(id uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.enqueueLocked(id, `{"abandon":true,"late":true}`)
}
