package wardlock

import (
	"cmp"
	"context"
	"crypto/rand"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"time"
)

// Health is the state that an instance reports.
type Health string

// The states of an instance. All but Critical count as healthy.
const (
	Passing  Health = "passing"
	Warning  Health = "warning"
	Critical Health = "critical"
)

// An Instance is one provider of a service.
type Instance struct {
	Service string `json:"service"`
	ID      string `json:"instanceId"`
	Address string `json:"address"`
	Port    int    `json:"port"`
	// Weight is the instance's share of DNS answers. [Client.Register] takes 0 for the default, which is 1.
	Weight int `json:"weight"`
	// Health is Passing by default.
	Health   Health            `json:"health"`
	Tags     []string          `json:"tags"`
	Metadata map[string]string `json:"metadata"`
}

// A Registration keeps an instance registered. Its methods are safe for concurrent use.
type Registration struct {
	guard
	path string
	body fields
}

// Register registers an instance until it is deregistered or its session is lost. A lost registration is not renewed:
// watch its context, and register again. If another client registers the same id, it replaces the instance without
// notice.
func (c *Client) Register(ctx context.Context, instance Instance) (*Registration, error) {
	claim, err := c.pool.claim(ctx, []key{{KindService, instance.Service + "/" + instance.ID}}, true)
	if err != nil {
		return nil, err
	}
	s, err := claim.session(ctx)
	if err != nil {
		claim.free()
		return nil, err
	}
	r := &Registration{
		path: servicePath(instance.Service) + "/instances/" + url.PathEscape(instance.ID),
		body: fields{
			"sessionId": s.id, "address": instance.Address, "port": instance.Port, "weight": cmp.Or(instance.Weight, 1),
			"tags": slices.Clone(instance.Tags), "metadata": maps.Clone(instance.Metadata),
		},
	}
	remove := &request{Method: http.MethodDelete, Path: r.path + "?sessionId=" + s.id, Key: rand.Text()}
	r.giveBack = func(ctx context.Context) error { return s.settle(ctx, remove, nil) }
	if err = r.adopt(ctx, s, claim, time.Time{}); err == nil {
		err = r.SetHealth(ctx, cmp.Or(instance.Health, Passing))
	}
	if err != nil {
		go r.release(context.Background())
		return nil, err
	}
	return r, nil
}

func servicePath(service string) string { return "/services/" + url.PathEscape(service) }

// SetHealth reports the health of the instance.
func (r *Registration) SetHealth(ctx context.Context, health Health) error {
	return r.change(ctx, func() error {
		r.body["health"] = health
		put := &request{Method: http.MethodPut, Path: r.path, Body: r.body, Key: rand.Text(), changes: true}
		// The call outlives ctx, so that it cannot overtake a later one and bring the instance back.
		return r.session.do(context.Background(), r.session.ctx, put, nil)
	})
}

// Deregister removes the instance, as [Lock.Unlock] releases a lock.
func (r *Registration) Deregister() error {
	err := r.release(context.Background())
	if code := codeOf(err); code == "no-such-instance" || code == "foreign-instance" {
		return r.lostError("another client has removed or replaced it", err)
	}
	return err
}

// Instances returns all instances of a service, healthy or not, sorted by id.
func (c *Client) Instances(ctx context.Context, service string) ([]Instance, error) {
	instances, _, err := list[Instance](ctx, c, servicePath(service), url.Values{}, "instances")
	return instances, err
}
