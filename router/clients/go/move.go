package wardlock

import (
	"context"
	"time"
)

// drainTimeout is the time for which a spare socket waits for the end of the old one.
const drainTimeout = 10 * time.Second

// move replaces a working socket, but only if a ready gateway accepts a new one (rule 4). The failure is the socket's
// latest one, or nil if its gateway has asked for the move.
func (l *link) move(line *line, old *socket, failure error) {
	// Right after a refusal the call is not in flight, so its outcome stays known.
	if failure != nil && line.hasSpare() {
		old.drop(failure)
		return
	}
	if !old.isMoving.CompareAndSwap(false, true) {
		return
	}
	go func() {
		defer old.isMoving.Store(false)
		var failed failures
		if failure != nil {
			failed = failures{old.endpoint}
			// The pause keeps an outage from causing a flood of connections.
			defer sleep(old.ctx, giveUpAfter)
		}
		spare, err := l.connect(line, failed)
		if err != nil {
			return
		}
		if spare.isReady() && line.replaceSpare(nil, spare) {
			if failure == nil {
				old.notify(`{"drain":true}`)
			}
			if !sleep(old.ctx, drainTimeout) {
				l.socket(line)
			}
			line.replaceSpare(spare, nil)
		}
		if !spare.isUsed.Load() {
			spare.drop(errPlannedClose)
		}
	}()
}

// isReady asks the socket's gateway whether it reaches the cluster, and is not about to stop.
func (s *socket) isReady() bool {
	ctx, cancel := context.WithTimeout(s.ctx, giveUpAfter)
	defer cancel()
	_, answered := s.send(item{object: []byte(`{"method":"GET","path":"/readyz"}`)}, classUrgent)
	select {
	case a := <-answered:
		return a.isSuccess()
	case <-ctx.Done():
		return false
	}
}

func (line *line) hasSpare() bool {
	line.mu.Lock()
	defer line.mu.Unlock()
	return line.spare != nil && line.spare.ctx.Err() == nil
}

// replaceSpare makes next the line's spare socket, if that is still old.
func (line *line) replaceSpare(old, next *socket) bool {
	line.mu.Lock()
	defer line.mu.Unlock()
	if line.spare != old {
		return false
	}
	line.spare = next
	return true
}
