// Package operator shows how a manager of controller-runtime elects its leader in Wardlock, so that only one replica
// reconciles, even across Kubernetes clusters.
package operator

import (
	"k8s.io/client-go/rest"
	"sigs.k8s.io/controller-runtime/pkg/manager"
	"sigs.k8s.io/controller-runtime/pkg/metrics/server"

	wardlock "example.invalid/wardlock/router/clients/go"
	"example.invalid/wardlock/router/clients/go/kubelock"
)

// NewManager returns a manager that runs its controllers while it leads. Each replica needs an identity of its own.
// The manager's Start fails when the leadership is lost: exit then, and the restarted pod campaigns again.
func NewManager(config *rest.Config, client *wardlock.Client, identity string) (manager.Manager, error) {
	return manager.New(config, manager.Options{
		LeaderElection:                      true,
		LeaderElectionResourceLockInterface: kubelock.New(client, "operators/billing", identity),
		LeaderElectionReleaseOnCancel:       true,
		Metrics:                             server.Options{BindAddress: "0"},
	})
}
