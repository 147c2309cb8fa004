package main

import (
	"context"
	"fmt"
	"strings"
)

// etcdCLI runs the program that ETCD_CLI names.
type etcdCLI struct {
	etcdSystem
	cli cli
}

func connectEtcdCLI(ctx context.Context, address string, _ workload) (system, error) {
	library, err := dialEtcd(ctx, address, 1)
	// The default time limits are too short where hundreds of processes start at once.
	etcdctl := newCLI("ETCD_CLI", "etcdctl", "--endpoints="+address, "--dial-timeout=1m", "--command-timeout=1m")
	return etcdCLI{library, etcdctl}, err
}

func (s etcdCLI) library() string { return s.cli.version("version") }

func (s etcdCLI) prepare(ctx context.Context, w workload) (operation, error) {
	lock := func(caller int) error { return s.cli.run(ctx, nil, "lock", w.name(caller, 0), "true") }
	switch w.feature {
	case "lock":
		return lock, nil
	case "contend":
		return func(int) error { return lock(0) }, nil
	case "campaign":
		return func(caller int) error { return s.cli.interrupt(ctx, "elect", w.name(caller, 0), "candidate") }, nil
	case "session":
		return func(int) error {
			granted, err := s.cli.output(ctx, nil, "lease", "grant", "60")
			if err != nil {
				return err
			}
			var lease string
			if _, err := fmt.Sscanf(granted, "lease %s granted", &lease); err != nil {
				return err
			}
			return s.cli.run(ctx, nil, "lease", "revoke", lease)
		}, nil
	case "get":
		return func(caller int) error {
			value, err := s.cli.output(ctx, nil, "get", w.path(caller, 0), "--print-value-only")
			return expect(len(strings.TrimSpace(value)), len(w.value), err)
		}, nil
	case "put":
		return func(caller int) error { return s.cli.run(ctx, w.value, "put", w.path(caller, 0)) }, nil
	case "txn-put":
		return s.transaction(ctx, w, "\nOK", func(path string) string { return "put " + path + " " + string(w.value) }), nil
	case "txn-get":
		return s.transaction(ctx, w, w.prefix, func(path string) string { return "get " + path }), nil
	case "list":
		return func(int) error {
			return s.cli.expect(ctx, w.prefix, w.count, nil, "get", w.prefix, "--prefix", "--keys-only")
		}, nil
	case "lookup":
		return func(int) error {
			return s.cli.expect(ctx, instanceHost, w.count, nil, "get", w.name(0, 0)+"/", "--prefix")
		}, nil
	}
	return nil, w.unknown()
}

// transaction expects the result once for each operation. An empty line ends each of the input's three parts: the
// comparisons, the operations after success, and those after failure.
func (s etcdCLI) transaction(ctx context.Context, w workload, result string, op func(path string) string) operation {
	return func(caller int) error {
		ops := items(w, func(index int) string { return op(w.path(caller, index)) })
		return s.cli.expect(ctx, result, w.count, []byte("\n"+strings.Join(ops, "\n")+"\n\n\n"), "txn")
	}
}
