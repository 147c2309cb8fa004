package wardlock

import (
	"context"
	"maps"
	"net/url"
	"slices"
)

// CacheServices returns a cache of the instances of the services under a prefix, by service, each sorted by id. A change
// costs it an event and at most the read of one instance, however large the service is. The context limits only the
// first load.
func (c *Client) CacheServices(ctx context.Context, prefix string) (*Cache[[]Instance], error) {
	reader := serviceReader{c, make(semaphore, cacheReads)}
	source := &eventSource[[]Instance]{
		list: func(ctx context.Context) (_ entries[[]Instance], unread []string, token string, err error) {
			services, token, err := list[Instance](ctx, c, "/services", url.Values{"prefix": {prefix}})
			for _, service := range services {
				unread = append(unread, service.Service)
			}
			return entries[[]Instance]{}, unread, token, err
		},
		read:  reader.readService,
		apply: reader.apply,
	}
	return newCache(ctx, c, cloneInstances, source.following(c, KindService, prefix))
}

func cloneInstances(instances []Instance) []Instance {
	instances = slices.Clone(instances)
	for i, instance := range instances {
		instances[i].Tags, instances[i].Metadata = slices.Clone(instance.Tags), maps.Clone(instance.Metadata)
	}
	return instances
}

type cachedService = entry[[]Instance]

// An instanceDocument is an instance with the revision of its last change.
type instanceDocument struct {
	Instance
	Revision uint64 `json:"revision"`
}

// A serviceReader makes the reads of one cache.
type serviceReader struct {
	client *Client
	reads  semaphore // the services of an update share one limit
}

// apply returns a service after its events. That of a registration lacks the metadata, so its instance is read.
func (r serviceReader) apply(ctx context.Context, service string, old *cachedService, events []Event) (*cachedService, error) {
	instances, unread := map[string]*instanceDocument{}, map[string]bool{}
	if old != nil {
		for i, instance := range old.value {
			instances[instance.ID] = &instanceDocument{instance, old.revisions[i]}
		}
	}
	for _, event := range events {
		id := event.Instance.ID
		switch known := instances[id]; {
		case known != nil && event.revision <= known.Revision:
		case event.Type == "deregistered":
			delete(instances, id)
			delete(unread, id)
		case event.Type == "health":
			// An unknown instance is either about to be read, or was gone at a read after this event.
			if known != nil {
				known.Health, known.Revision = event.Instance.Health, event.revision
			}
		default:
			delete(instances, id)
			unread[id] = true
		}
	}
	// From here on, the list is less than twice as large as the instances that are needed, and takes fewer calls.
	if len(unread) > max(len(instances), 1) {
		return r.readService(ctx, service)
	}
	read := func(id string) (*instanceDocument, error) { return r.readInstance(ctx, service, id) }
	if err := readEach(slices.Collect(maps.Keys(unread)), instances, read); err != nil {
		return nil, err
	}
	var sorted []instanceDocument
	for _, id := range slices.Sorted(maps.Keys(instances)) {
		sorted = append(sorted, *instances[id])
	}
	return serviceEntry(sorted), nil
}

func (r serviceReader) readService(ctx context.Context, service string) (*cachedService, error) {
	if !r.reads.acquire(ctx, ctx, nil) {
		return nil, interrupted(ctx, nil)
	}
	defer r.reads.release()
	listed, err := r.client.listInstances(ctx, service)
	documents := make([]instanceDocument, len(listed))
	for i, brief := range listed {
		documents[i] = instanceDocument{brief.instance(service), brief.Revision}
	}
	return serviceEntry(documents), err
}

// readInstance returns nil if the instance is gone.
func (r serviceReader) readInstance(ctx context.Context, service, id string) (*instanceDocument, error) {
	if !r.reads.acquire(ctx, ctx, nil) {
		return nil, interrupted(ctx, nil)
	}
	defer r.reads.release()
	document := new(instanceDocument)
	err := r.client.get(ctx, instancePath(service, id), document)
	if codeOf(err) == "no-such-instance" {
		return nil, nil
	}
	return document, err
}

func serviceEntry(documents []instanceDocument) *cachedService {
	if len(documents) == 0 {
		return nil
	}
	e := &cachedService{value: make([]Instance, len(documents)), revisions: make([]uint64, len(documents))}
	for i, document := range documents {
		e.value[i], e.revisions[i] = document.Instance, document.Revision
	}
	return e
}
