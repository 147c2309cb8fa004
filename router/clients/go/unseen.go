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

// wasSentTooLate reports whether a slow call has been at its gateway so briefly that its caller seems merely impatient there.
func (r *request) wasSentTooLate() bool {
	return time.Since(r.began) >= slowCall && time.Since(r.lastSent) < slowCall
}
