// Benchmark measures the features of Wardlock and etcd through their Go clients, and through the interfaces that need
// no library. It is a module of its own, so that the client does not depend on etcd's. The section "The benchmark" of
// router/clients/suite/README.md describes its input and its output.
package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"runtime/debug"
	"slices"
	"strings"
)

// An operation uses a feature once, as one of the callers.
type operation func(caller int) error

// A system is a connected client.
type system interface {
	// library returns the name and the version of what makes the calls.
	library() string
	// prepare returns the operation of a workload. What it opens ends with the context, or with Close.
	prepare(ctx context.Context, w workload) (operation, error)
	Close() error
}

var systems = map[string]func(ctx context.Context, address string, w workload) (system, error){
	"wardlock":      connectWardlock,
	"wardlock-http": connectWardlockHTTP,
	"wardlock-cli":  connectWardlockCLI,
	"wardlock-dns":  connectWardlockDNS,
	"etcd":          connectEtcd,
	"etcd-http":     connectEtcdHTTP,
	"etcd-cli":      connectEtcdCLI,
	"redis":         connectRedis,
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 || systems[os.Args[1]] == nil {
		log.Fatalf("usage: bench %s ADDRESS", strings.Join(slices.Sorted(maps.Keys(systems)), "|"))
	}
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		if err := run(os.Args[1], os.Args[2], lines.Text()); err != nil {
			log.Fatalf("%s: %v", lines.Text(), err)
		}
	}
	if err := lines.Err(); err != nil {
		log.Fatal(err)
	}
}

// run measures one line with a new client, and prints the result once the client is closed.
func run(name, address, line string) error {
	w, err := parseWorkload(line)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	s, err := systems[name](ctx, address, w)
	if err != nil {
		return err
	}
	result, err := measure(ctx, s, w)
	if err := errors.Join(err, s.Close()); err != nil {
		return err
	}
	return json.NewEncoder(os.Stdout).Encode(result)
}

// module returns the path of a dependency with its version.
func module(path string) string {
	if info, ok := debug.ReadBuildInfo(); ok {
		for _, dependency := range info.Deps {
			if dependency.Path == path {
				return fmt.Sprintf("%s %s", path, strings.TrimPrefix(dependency.Version, "v"))
			}
		}
	}
	return path
}
