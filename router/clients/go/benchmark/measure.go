package main

import (
	"context"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
)

const warmUp = 200 * time.Millisecond

// A measurement is a line of the output.
type measurement struct {
	Library    string  `json:"library"`
	Operations int64   `json:"operations"`
	Seconds    float64 `json:"seconds"`
	CPUSeconds float64 `json:"cpuSeconds"`
}

func measure(ctx context.Context, s system, w workload) (measurement, error) {
	if s, ok := s.(store); ok {
		if err := fill(ctx, s, w); err != nil {
			return measurement{}, err
		}
	}
	operate, err := s.prepare(ctx, w)
	if err != nil {
		return measurement{}, err
	}
	if _, err := repeat(operate, w.callers, warmUp); err != nil {
		return measurement{}, err
	}
	began, cpuBefore := time.Now(), cpuTime()
	count, err := repeat(operate, w.callers, w.duration)
	seconds, cpuSeconds := time.Since(began).Seconds(), (cpuTime() - cpuBefore).Seconds()
	return measurement{s.library(), count, seconds, cpuSeconds}, err
}

// repeat counts whole operations only, so that the rate of a slow one is not rounded.
func repeat(operate operation, callers int, duration time.Duration) (int64, error) {
	var count atomic.Int64
	var group errgroup.Group
	until := time.Now().Add(duration)
	for caller := range callers {
		group.Go(func() error {
			for isDue := true; isDue; isDue = time.Now().Before(until) {
				if err := operate(caller); err != nil {
					return err
				}
				count.Add(1)
			}
			return nil
		})
	}
	err := group.Wait()
	return count.Load(), err
}

// cpuTime includes the child processes, which make the calls of a CLI.
func cpuTime() (total time.Duration) {
	for _, who := range []int{syscall.RUSAGE_SELF, syscall.RUSAGE_CHILDREN} {
		var used syscall.Rusage
		if err := syscall.Getrusage(who, &used); err != nil {
			panic(err)
		}
		total += time.Duration(used.Utime.Nano() + used.Stime.Nano())
	}
	return total
}
