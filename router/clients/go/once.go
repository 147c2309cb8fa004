package wardlock

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"
)

const (
	// maxStarts limits the jobs between their claims and their work. So a burst queues in the process, where it cannot
	// time out, and a process that is killed takes few jobs with it.
	maxStarts = 64
	// reportTimeout limits the retries of the report of a run's end. Without the report, the run counts as lost.
	reportTimeout = time.Minute

	errSkipped  Code = "skipped"  // the job is not due
	errStarting Code = "starting" // another host has claimed the job, and has not begun its work
)

// Once runs a scheduled job on one of the hosts that call it, and reports whether it ran here. It skips the job while
// another run holds the lock, and until atLeast has passed since the last run began, even if that run has failed or
// its process has exited. Choose atLeast a little shorter than the job's period.
//
// While another host is about to run the job, Once waits, and takes the job over if that host ends first. In the same
// way, Once leaves the job to the other hosts if ctx ends or the client is closed before work is called.
//
// The work runs as in [Client.Do], and the cluster records whether it has returned an error. So work that stops
// early must return one. Access rules must also allow the lock name + ":once".
func (c *Client) Once(ctx context.Context, name string, atLeast time.Duration, work func(context.Context, *Lock) error) (ran bool, err error) {
	return c.OnceWithin(ctx, name, atLeast, 0, work)
}

// OnceWithin is like [Client.Once], but the lock is lost after atMost, so that a run that hangs does not stop all later
// ones. Zero means no limit.
func (c *Client) OnceWithin(ctx context.Context, name string, atLeast, atMost time.Duration,
	work func(context.Context, *Lock) error) (ran bool, err error) {
	if atLeast < minLease || atLeast > maxWait {
		return false, newError(ErrInvalid, nil, "atLeast must be between %v and %v, and is %v", minLease, maxWait, atLeast)
	}
	j := &job{client: c, name: name, atLeast: atLeast, atMost: atMost}
	defer j.returnPermit()
	if err = j.claim(ctx); err == nil {
		err = j.run(ctx, work)
	}
	if j.hasBegun {
		return true, err
	}
	if code := codeOf(err); code == ErrHeld || code == errSkipped {
		c.observer.emitFor(ctx, ClientEvent{Type: EventSkipped, Name: name, Reason: err.Error()})
		return false, nil
	}
	return false, err
}

// ResetJob deletes the record of a job, so that it is due at once. That needs the right to break name + ":once".
func (c *Client) ResetJob(ctx context.Context, name string) error {
	if err := c.Call(ctx, http.MethodDelete, jobPath(name), nil, nil); codeOf(err) != "no-such-job" {
		return err
	}
	return nil
}

func jobPath(name string) string { return "/jobs/" + url.PathEscape(name) }

// A job is one attempt to run a scheduled job. RULES.md describes its steps.
type job struct {
	client          *Client
	name            string
	atLeast, atMost time.Duration

	hasPermit bool // of the client's starts
	lock      *Lock
	claimed   time.Time // when the granted claim was made
	hasBegun  bool      // the work was called
}

// claim takes the job and its lock. It waits while another host is starting the job.
func (j *job) claim(ctx context.Context) error {
	var options []Option
	if j.atMost != 0 {
		options = append(options, WithLease(j.atMost))
	}
	keys := []key{{KindLock, j.name}}
	for refusals := 0; ; refusals++ {
		if j.hasPermit = j.client.starts.acquire(ctx, j.client.ctx, nil); !j.hasPermit {
			return j.interruption(ctx)
		}
		a := &acquisition{keys: keys, path: jobPath(j.name) + "/acquire", releasePath: lockPath(j.name) + "/release"}
		a.body.AtLeast = seconds(j.atLeast)
		j.lock, j.claimed = new(Lock), time.Now()
		if err := j.client.acquire(ctx, &j.lock.guard, a, options); codeOf(err) != errStarting {
			return err
		}
		j.returnPermit()
		select {
		case <-time.After(longBackoff(refusals)):
		case <-ctx.Done():
			return j.interruption(ctx)
		case <-j.client.ctx.Done():
			return closedError()
		}
	}
}

func (j *job) returnPermit() {
	if j.hasPermit {
		j.hasPermit = false
		j.client.starts.release()
	}
}

// run takes the job from its claim to its release. All of that is guarded work, so Close waits for the report.
func (j *job) run(ctx context.Context, work func(context.Context, *Lock) error) error {
	var notStarted error
	ran := ClientEvent{Type: EventRan, Name: j.name}
	defer func() {
		if j.hasBegun {
			j.client.observer.emitFor(ctx, ran)
		}
	}()
	_, err := j.lock.run(ctx, func(working context.Context) error {
		if notStarted = j.start(ctx); notStarted != nil {
			if codeOf(notStarted) != errSkipped {
				j.finish(ctx, "not-started")
			}
			return nil
		}
		j.hasBegun = true
		go j.tell(j.client.ctx, "/confirm", "")
		var succeeded bool // false after a panic
		defer func() {
			ran.Outcome, ran.Duration = j.outcome(succeeded), time.Since(j.claimed)
			j.finish(ctx, ran.Outcome)
		}()
		err := work(working, j.lock)
		succeeded = err == nil
		return err
	})
	if notStarted != nil {
		return notStarted
	}
	return err
}

// start returns nil if the cluster has recorded the run, and the work can begin.
func (j *job) start(ctx context.Context) error {
	defer j.returnPermit()
	if err := cmp.Or(j.interruption(ctx), j.lock.Err()); err != nil {
		return err
	}
	limit, cancel := context.WithTimeout(ctx, releaseWait)
	defer cancel()
	body := map[string]any{"lockId": j.lock.grant(0).ID, "atLeast": seconds(j.atLeast)}
	err := j.client.Call(limit, http.MethodPost, jobPath(j.name)+"/start", body, nil)
	return cmp.Or(j.interruption(ctx), j.lock.Err(), err)
}

// interruption returns an error if the client is closed or ctx has ended.
func (j *job) interruption(ctx context.Context) error {
	if j.client.ctx.Err() != nil {
		return closedError()
	}
	if ctx.Err() != nil {
		return interrupted(ctx, nil)
	}
	return nil
}

// outcome returns the outcome of a run whose work has just ended.
func (j *job) outcome(succeeded bool) string {
	loss := j.lock.Err()
	isLost := codeOf(loss) == ErrLost
	switch {
	case isLost && j.atMost != 0 && time.Since(j.claimed) >= j.atMost/100*98: // a guard gives up 1 % of its lease
		return "timed-out"
	case succeeded && (!isLost || errors.Is(loss, ErrClosed)): // Close keeps the lock until the work has ended
		return "succeeded"
	case isLost:
		return "lost"
	}
	return "failed"
}

// finish reports the end of the attempt. Without a prompt answer, or once ctx has ended, that goes on in the background.
// The release and Close still wait for the prompt answer.
func (j *job) finish(ctx context.Context, outcome string) {
	report := start(func() (struct{}, error) {
		return struct{}{}, j.tell(j.client.link.ctx, "/finish", outcome)
	})
	j.lock.session.beginWork()
	prompt := start(func() (struct{}, error) {
		select {
		case <-report.done:
		case <-time.After(giveUpAfter):
		}
		j.lock.session.endWork()
		return struct{}{}, nil
	})
	j.lock.reported.Store(prompt)
	limit, cancel := withGrace(ctx)
	defer cancel()
	select {
	case <-prompt.done:
	case <-limit.Done():
	}
}

// tell sends an idempotent call about the run, until it is answered or owner ends.
func (j *job) tell(owner context.Context, step, outcome string) error {
	ctx, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()
	r := post(jobPath(j.name)+step, struct {
		LockID  string `json:"lockId"`
		Outcome string `json:"outcome,omitempty"`
	}{j.lock.grant(0).ID, outcome})
	r.class, r.persists = classCleanup, true
	return j.client.link.do(ctx, owner, r, nil)
}
