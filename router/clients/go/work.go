package wardlock

import (
	"context"
	"net/http"
	"reflect"
	"runtime"
)

// runWork calls work unless the guard is lost, and keeps the session from being deleted meanwhile.
func (g *guard) runWork(ctx context.Context, work func(context.Context) error) error {
	s := g.session
	s.mu.Lock()
	s.working++
	s.mu.Unlock()
	defer func() {
		s.mu.Lock()
		s.working--
		isLast := s.working == 0
		if isLast && s.stopped != nil {
			s.stopped()
		}
		s.mu.Unlock()
		// The process may exit next, and the next holder should not have to wait for the TTL.
		if isLast && s.client.ctx.Err() != nil {
			s.delete()
		}
	}()
	if err := g.Err(); err != nil {
		return err
	}
	return work(ctx)
}

// awaitWork keeps a lost session alive in the cluster until its work has returned.
func (s *Session) awaitWork() {
	limit := s.client.settings.StopTimeout
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	s.mu.Lock()
	if s.stopped = cancel; s.working == 0 {
		cancel()
	}
	s.mu.Unlock()
	for link := s.client.link; ctx.Err() == nil; sleep(ctx, s.ttl/4) {
		link.do(ctx, link.ctx, s.keepAliveRequest(), nil)
	}
	if s.hasWork() {
		s.client.observer.warn("guarded work still runs after the close; its locks are released anyway", "stopTimeout", limit)
	}
}

func (s *Session) keepAliveRequest() *request {
	return &request{Method: http.MethodPost, Path: "/sessions/" + s.id + "/keepalive", class: classUrgent, patience: s.ttl / 6}
}

func (s *Session) hasWork() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.working > 0
}

// calledByWork reports whether this goroutine runs guarded work, which cannot wait for its own end. Close has no
// context that could say so, which leaves the call stack.
func calledByWork() bool {
	runWork := runtime.FuncForPC(reflect.ValueOf((*guard).runWork).Pointer()).Name()
	stack := make([]uintptr, 1024)
	for frames := runtime.CallersFrames(stack[:runtime.Callers(0, stack)]); ; {
		if frame, more := frames.Next(); frame.Function == runWork || !more {
			return frame.Function == runWork
		}
	}
}
