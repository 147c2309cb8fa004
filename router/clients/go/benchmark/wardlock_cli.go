package main

import (
	"context"
	"slices"
	"strings"
)

// wardlockCLI runs the program that WARDLOCK_BINARY names.
type wardlockCLI struct {
	wardlockSystem
	cli cli
}

func connectWardlockCLI(ctx context.Context, address string, _ workload) (system, error) {
	library, err := dialWardlock(ctx, address)
	return wardlockCLI{library, newCLI("WARDLOCK_BINARY", "wardlock", "--server=http://"+address)}, err
}

func (s wardlockCLI) library() string { return s.cli.version("--version") }

func (s wardlockCLI) prepare(ctx context.Context, w workload) (operation, error) {
	lock := func(caller int) error { return s.cli.run(ctx, nil, "lock", "run", w.name(caller, 0), "--", "true") }
	switch w.feature {
	case "lock":
		return lock, nil
	case "contend":
		return func(int) error { return lock(0) }, nil
	case "campaign":
		return func(caller int) error {
			return s.cli.interrupt(ctx, "elect", "campaign", w.name(caller, 0), "--candidate=candidate")
		}, nil
	case "session":
		return func(int) error {
			session, err := s.cli.output(ctx, nil, "session", "open")
			if err != nil {
				return err
			}
			return s.cli.run(ctx, nil, "session", "close", strings.TrimSpace(session))
		}, nil
	case "get":
		return func(caller int) error {
			value, err := s.cli.output(ctx, nil, "config", "get", w.path(caller, 0))
			return expect(len(strings.TrimSpace(value)), len(w.value), err)
		}, nil
	case "put":
		return func(caller int) error {
			return s.cli.run(ctx, w.value, "config", "set", w.path(caller, 0), "--file=-")
		}, nil
	case "txn-put":
		return s.transaction(ctx, w, func(path string) string { return "--put=" + path + "=" + string(w.value) }), nil
	case "txn-get":
		return s.transaction(ctx, w, func(path string) string { return "--get=" + path }), nil
	case "list":
		return func(int) error { return s.cli.expect(ctx, w.prefix, w.count, nil, "config", "ls", w.prefix) }, nil
	case "lookup":
		return func(int) error {
			return s.cli.expect(ctx, instanceHost, w.count, nil, "service", "show", w.name(0, 0))
		}, nil
	}
	return nil, w.unknown()
}

func (s wardlockCLI) transaction(ctx context.Context, w workload, flag func(path string) string) operation {
	return func(caller int) error {
		flags := items(w, func(index int) string { return flag(w.path(caller, index)) })
		return s.cli.expect(ctx, w.prefix, w.count, nil, slices.Insert(flags, 0, "txn")...)
	}
}
