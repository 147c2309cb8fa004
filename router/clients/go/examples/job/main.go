// Job runs a job under a lock, and stops it if the lock is lost. Start it twice to see the second one wait.
package main

import (
	"context"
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

	return client.Do(ctx, "reports/nightly", func(ctx context.Context, lock *wardlock.Lock) error {
		for step := 1; step <= 3; step++ {
			select {
			case <-time.After(300 * time.Millisecond):
				fmt.Printf("step %d is done, with fencing token %d\n", step, lock.Token())
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		return nil
	})
}
