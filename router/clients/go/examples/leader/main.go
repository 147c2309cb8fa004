// Leader leads an election until Ctrl-C, and campaigns again if it loses the leadership. Start it twice, and stop the
// first one to see the second take over.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"os"
	"os/signal"
	"time"

	wardlock "example.invalid/wardlock/router/clients/go"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	client, err := wardlock.Dial(ctx)
	if err != nil {
		return err
	}
	defer client.Close()

	for {
		leadership, err := client.Campaign(ctx, "scheduler", fmt.Sprint("worker-", os.Getpid()))
		if err == nil {
			err = lead(ctx, leadership)
		}
		if ctx.Err() != nil {
			return nil
		}
		if !errors.Is(err, wardlock.ErrLost) && !errors.Is(err, wardlock.ErrUnavailable) {
			return err
		}
		log.Print(err)
	}
}

func lead(ctx context.Context, leadership *wardlock.Leadership) error {
	defer leadership.Resign()
	for {
		// In jeopardy the leadership may soon be lost, so start nothing new.
		if leadership.State() == wardlock.Held {
			fmt.Println("leading with fencing token", leadership.Token())
		}
		select {
		case <-time.After(time.Second):
		case <-leadership.Context().Done():
			return leadership.Err()
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
