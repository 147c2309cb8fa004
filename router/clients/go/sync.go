package wardlock

import "context"

// A future is the result of work that several callers wait for, and that none of them can cancel.
type future[T any] struct {
	done  chan struct{}
	value T
	err   error
}

func start[T any](work func() (T, error)) *future[T] {
	f := &future[T]{done: make(chan struct{})}
	go func() {
		defer close(f.done)
		f.value, f.err = work()
	}()
	return f
}

func (f *future[T]) isDone() bool {
	select {
	case <-f.done:
		return true
	default:
		return false
	}
}

// A semaphore admits as many goroutines as its capacity, in their order of arrival.
type semaphore chan struct{}

func (s semaphore) tryAcquire() bool {
	select {
	case s <- struct{}{}:
		return true
	default:
		return false
	}
}

// acquire returns false if one of the contexts ends first, or abort is closed.
func (s semaphore) acquire(ctx, owner context.Context, abort <-chan struct{}) bool {
	if s.tryAcquire() {
		return true
	}
	select {
	case s <- struct{}{}:
		return true
	case <-ctx.Done():
	case <-owner.Done():
	case <-abort:
	}
	return false
}

func (s semaphore) release() { <-s }

// signal wakes the reader of a channel with room for one signal, and never blocks.
func signal(wake chan<- struct{}) {
	select {
	case wake <- struct{}{}:
	default:
	}
}
