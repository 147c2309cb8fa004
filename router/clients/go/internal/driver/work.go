package main

import (
	"context"
	"errors"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
)

func (c command) guarded(ctx context.Context, client *wardlock.Client) (object, error) {
	work := func(ctx context.Context, _ *wardlock.Lock) error {
		output <- object{"id": c.ID, "event": "began", "atMs": time.Now().UnixMilli()}
		if c.Spawned {
			go c.nest(context.Background(), client)
		} else if c.Nested != "" {
			c.nest(ctx, client)
		}
		if c.Closes {
			client.Close()
		}
		select {
		case <-ctx.Done():
		case <-time.After(ms(c.RunMs)):
		}
		time.Sleep(ms(c.StopMs))
		output <- object{"id": c.ID, "event": "finished", "atMs": time.Now().UnixMilli()}
		return nil
	}
	switch c.Op {
	case "run":
		return object{}, client.Do(ctx, c.Name, work)
	case "lead":
		return object{}, client.Lead(ctx, c.Name, "driver", func(ctx context.Context, _ *wardlock.Leadership) error {
			return work(ctx, nil)
		})
	}
	errJob := errors.New("the job has failed")
	ran, err := client.OnceWithin(ctx, c.Name, ms(c.AtLeastMs), ms(c.AtMostMs), func(ctx context.Context, lock *wardlock.Lock) error {
		if work(ctx, lock); c.Fails {
			return errJob
		}
		return nil
	})
	if err == errJob {
		err = nil
	}
	return object{"ran": ran}, err
}

func (c command) nest(ctx context.Context, client *wardlock.Client) {
	err := client.Do(ctx, c.Nested, func(context.Context, *wardlock.Lock) error { return nil })
	output <- object{"id": c.ID, "event": "nested", "code": codeOf(err, "ok")}
}

func (c command) order(client *wardlock.Client) object {
	began := time.Now()
	ctx, cancel := context.WithTimeout(context.Background(), ms(c.DeadlineMs))
	defer cancel()
	err := client.Do(ctx, c.Name, func(ctx context.Context, _ *wardlock.Lock) error {
		if c.WorkMs == 0 {
			return nil
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(ms(c.WorkMs)):
			return nil
		}
	})
	return object{"outcome": codeOf(err, "done"), "tookMs": time.Since(began).Milliseconds()}
}

// codeOf returns the code of the client's error, or "unavailable" for that of a context.
func codeOf(err error, success wardlock.Code) wardlock.Code {
	if e, ok := errors.AsType[*wardlock.Error](err); ok {
		return e.Code
	} else if err != nil {
		return wardlock.ErrUnavailable
	}
	return success
}
