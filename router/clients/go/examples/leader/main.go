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

	err = client.Lead(ctx, "scheduler", fmt.Sprint("worker-", os.Getpid()), lead)
	if errors.Is(err, context.Canceled) {
		return nil
	}
	return err
}

func lead(ctx context.Context, leadership *wardlock.Leadership) error {
	for {
		// In jeopardy the leadership may soon be lost, so start nothing new.
		if leadership.State() == wardlock.Held {
			fmt.Println("leading with fencing token", leadership.Token())
		}
		select {
		case <-time.After(time.Second):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
