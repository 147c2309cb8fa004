// Package testhook gives wardlocktest access to a part of the client that is not in its API.
package testhook

import "context"

// Break ends a guard in the cluster and marks it lost. The client sets it.
var Break func(ctx context.Context, guard any) error
