package wardlock

import (
	"cmp"
	"context"
	"net/url"
	"slices"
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

func servicePath(service string) string { return "/services/" + url.PathEscape(service) }

func instancePath(service, id string) string {
	return servicePath(service) + "/instances/" + url.PathEscape(id)
}

// Instances returns all instances of a service, healthy or not, sorted by id.
func (c *Client) Instances(ctx context.Context, service string) ([]Instance, error) {
	listed, err := c.listInstances(ctx, service)
	instances := slices.Grow([]Instance(nil), len(listed))
	for i := range listed {
		instances = append(instances, listed[i].instance(service))
	}
	return instances, err
}

func (c *Client) listInstances(ctx context.Context, service string) ([]briefInstance, error) {
	listed, _, err := list[briefInstance](ctx, c, servicePath(service), url.Values{"brief": {"true"}})
	return listed, err
}

// A briefInstance is an instance in a list, which leaves out the fields that have their defaults.
type briefInstance struct {
	ID       string            `json:"instanceId"`
	Address  string            `json:"address"`
	Port     int               `json:"port"`
	Revision uint64            `json:"revision"`
	Weight   *int              `json:"weight"`
	Health   Health            `json:"health"`
	Tags     []string          `json:"tags"`
	Metadata map[string]string `json:"metadata"`
}

func (b *briefInstance) instance(service string) Instance {
	instance := Instance{service, b.ID, b.Address, b.Port, 1, cmp.Or(b.Health, Passing), b.Tags, b.Metadata}
	if b.Weight != nil {
		instance.Weight = *b.Weight
	}
	if b.Tags == nil {
		instance.Tags = []string{}
	}
	if b.Metadata == nil {
		instance.Metadata = map[string]string{}
	}
	return instance
}
