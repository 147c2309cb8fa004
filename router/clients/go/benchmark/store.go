package main

import "context"

// A store writes what a workload reads. That is not measured, so every interface leaves it to its server's Go client.
type store interface {
	put(ctx context.Context, path string, value []byte) error
	has(ctx context.Context, path string) (bool, error)
	// register adds an instance that ends with the client.
	register(ctx context.Context, service string, index int) error
}

func fill(ctx context.Context, s store, w workload) error {
	put := func(caller, index int) error { return s.put(ctx, w.path(caller, index), w.value) }
	switch w.feature {
	case "get", "txn-get":
		return forEach(w.callers, w.count, put)
	case "list", "cache":
		// The last path is written last, so it proves that an earlier run has written all.
		last := w.count - 1
		if isFilled, err := s.has(ctx, w.path(0, last)); isFilled || err != nil {
			return err
		}
		if err := forEach(1, last, put); err != nil {
			return err
		}
		return put(0, last)
	case "lookup":
		return forEach(1, w.count, func(_, index int) error { return s.register(ctx, w.name(0, 0), index) })
	}
	return nil
}
