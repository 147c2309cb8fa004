package main

import (
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"
)

// The address of every instance of a service.
const (
	instanceHost = "10.0.0.7"
	instancePort = 8080
)

// A workload is a feature with its inputs. Both systems get the same paths, and values of the same size.
type workload struct {
	feature string
	callers int
	// count is the number of locks, paths, watchers or instances of one operation.
	count    int
	duration time.Duration
	// value is text that does not compress well.
	value []byte
	// prefix is the same in each run, so that the stored data does not grow with the runs.
	prefix string
	// id is new for each line.
	id string
}

func parseWorkload(line string) (workload, error) {
	var w workload
	var bytes int
	var seconds float64
	_, err := fmt.Sscan(line, &w.feature, &w.callers, &w.count, &bytes, &seconds)
	if err != nil || w.callers < 1 || w.count < 1 || bytes < 0 || seconds <= 0 {
		return w, errors.New("expected FEATURE CALLERS COUNT BYTES SECONDS")
	}
	random := make([]byte, bytes+4)
	rand.Read(random)
	w.id = fmt.Sprintf("%x", random[bytes:])
	w.value = base64.StdEncoding.AppendEncode(nil, random)[:bytes]
	w.prefix = fmt.Sprintf("bench/%s-%d-%d/", w.feature, w.count, bytes)
	w.duration = time.Duration(seconds * float64(time.Second))
	return w, nil
}

// path returns one of a caller's paths.
func (w workload) path(caller, index int) string {
	return fmt.Sprintf("%s%d/%d", w.prefix, caller, index)
}

// name returns a name of a lock or a service that no earlier line can have left in use.
func (w workload) name(caller, index int) string {
	return fmt.Sprintf("bench-%s-%d-%d", w.id, caller, index)
}

// sessions returns the number of sessions that the callers need. A session does not exclude itself from a lock.
func (w workload) sessions() int {
	if w.feature == "contend" {
		return w.callers
	}
	return 1
}

func (w workload) unknown() error {
	return fmt.Errorf("this system has no feature %q", w.feature)
}

// items returns what a function makes of each of a workload's items.
func items[T any](w workload, item func(index int) T) []T {
	all := make([]T, w.count)
	for index := range all {
		all[index] = item(index)
	}
	return all
}

// forEach calls a function for the first items of the first callers, many at once.
func forEach(callers, count int, do func(caller, index int) error) error {
	var group errgroup.Group
	group.SetLimit(32)
	for caller := range callers {
		for index := range count {
			group.Go(func() error { return do(caller, index) })
		}
	}
	return group.Wait()
}

// expect checks that a call has succeeded, and has returned all that it should.
func expect(got, want int, err error) error {
	if err == nil && got != want {
		return fmt.Errorf("got %d items or bytes instead of %d", got, want)
	}
	return err
}
