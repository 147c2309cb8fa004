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
	documents, err := c.listInstances(ctx, service)
	instances := slices.Grow([]Instance(nil), len(documents))
	for _, document := range documents {
		instances = append(instances, document.Instance)
	}
	return instances, err
}

// A briefInstance is an instance in a list, which leaves out the fields that have their defaults.
type briefInstance struct {
	instanceDocument
	Weight *int `json:"weight"`
}

func (c *Client) listInstances(ctx context.Context, service string) ([]instanceDocument, error) {
	listed, _, err := list[briefInstance](ctx, c, servicePath(service), url.Values{"brief": {"true"}})
	documents := make([]instanceDocument, len(listed))
	for i, brief := range listed {
		d := brief.instanceDocument
		d.Service, d.Health, d.Weight = service, cmp.Or(d.Health, Passing), 1
		if brief.Weight != nil {
			d.Weight = *brief.Weight
		}
		if d.Tags == nil {
			d.Tags = []string{}
		}
		if d.Metadata == nil {
			d.Metadata = map[string]string{}
		}
		documents[i] = d
	}
	return documents, err
}
