package wardlock

import (
	"math"
	"time"
)

const (
	// usualActiveCalls limits the calls of each class that the gateway works on, so that a burst queues in the process,
	// where keep-alives can pass it.
	usualActiveCalls = 512
	// maxActiveCalls applies in a lasting overload, whose refused calls keep the process busy. Answers then wait to be
	// read, and the usual number of calls would leave a fast cluster idle.
	maxActiveCalls = 1024
	minActiveCalls = 32
	// sizePeriod is the time between two changes of a window's size.
	sizePeriod = 100 * time.Millisecond
	// rateMemory is the time over which the rate of answers is averaged.
	rateMemory = time.Second
	// With fewer answers than this for each refusal, the overload counts as lasting for shedMemory.
	answersPerRefusal = 8
	shedMemory        = time.Second
)

// A windowSize shrinks while most answers take more than a quarter of their calls' time, and grows otherwise. The rest of
// that time is for the queue, the work and the release. Calls without a deadline never make it shrink.
//
// It keeps room for the recent rate of answers. A stall makes a whole window of them late, and without this floor the
// cluster would be half idle afterwards.
type windowSize struct {
	calls, usual int
	// base is the latency without a queue. A distant or slow cluster needs more calls in flight, not fewer.
	base time.Duration
	// limit is the time that the latest call with a deadline had.
	limit time.Duration
	// answers counts all answers, with weights that fall with their age.
	answers float64
	// shedsUntil lies in the future while many calls are refused.
	shedsUntil time.Time

	// These fields are about the period since the last change.
	since                       time.Time
	fast, slow, missed, refused int
	least                       time.Duration // the lowest latency
}

func (s *windowSize) answered(latency, limit time.Duration) {
	if s.fast+s.slow == 0 || latency < s.least {
		s.least = latency
	}
	if limit > 0 {
		s.limit = limit
	}
	if limit > 0 && latency > max(limit/4, min(2*s.base, limit/2)) {
		s.slow++
	} else {
		s.fast++
	}
}

// adapt changes the size if its period is over.
func (s *windowSize) adapt(now time.Time, inFlight int) {
	if now.Sub(s.since) < sizePeriod {
		return
	}
	s.answers = s.answers*math.Exp(-now.Sub(s.since).Seconds()/rateMemory.Seconds()) + float64(s.fast+s.slow)
	hasAnswers := s.fast+s.slow > 0
	if hasAnswers && (s.least < s.base || inFlight <= minActiveCalls) {
		s.base = s.least
	}
	// Missed calls count only if nothing is answered, because those of one dead shard must not hold up the others.
	if isSlow := s.slow > s.fast || !hasAnswers && s.missed > 0; !isSlow {
		most := s.usual
		// The larger size may end the refusals, so it stays for as long as it is used.
		if now.Before(s.shedsUntil) || inFlight > s.usual {
			most = maxActiveCalls
		}
		s.calls = min(s.calls+s.calls/4, most)
	} else if inFlight > minActiveCalls {
		floor := int(s.answers / rateMemory.Seconds() * (s.limit / 4).Seconds()) // by Little's law
		s.calls = max(min(s.calls, inFlight)*2/3, min(floor, s.calls), minActiveCalls)
	}
	if s.refused*answersPerRefusal > s.fast+s.slow {
		s.shedsUntil = now.Add(shedMemory)
	}
	s.since, s.fast, s.slow, s.missed, s.refused = now, 0, 0, 0, 0
}

// isOverloaded reports whether a queue is a lasting backlog, and no longer a burst.
func (s *windowSize) isOverloaded(now time.Time) bool {
	return s.calls < s.usual || now.Before(s.shedsUntil)
}
