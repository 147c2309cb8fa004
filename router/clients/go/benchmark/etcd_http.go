package main

import (
	"context"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"errors"
	"net/http"

	etcd "go.etcd.io/etcd/client/v3"
)

// etcdHTTP uses etcd's JSON gateway, with its services for locks and elections. Keys and values travel in base64, which
// is the JSON of a []byte.
type etcdHTTP struct {
	etcdSystem
	api httpAPI
}

// An etcdRange is the response to a read.
type etcdRange struct {
	Header struct {
		Revision int64 `json:"revision,string"`
	} `json:"header"`
	Entries []etcdEntry `json:"kvs"`
}

type etcdEntry struct {
	Key   []byte `json:"key"`
	Value []byte `json:"value"`
}

func connectEtcdHTTP(ctx context.Context, address string, w workload) (system, error) {
	library, err := dialEtcd(ctx, address, w.sessions())
	return etcdHTTP{library, newHTTPAPI("http://"+address+"/v3", w)}, err
}

func (etcdHTTP) library() string { return httpLibrary() }

func (s etcdHTTP) Close() error {
	s.api.client.CloseIdleConnections()
	return s.etcdSystem.Close()
}

func (s etcdHTTP) prepare(ctx context.Context, w workload) (operation, error) {
	entry := func(path string) object { return object{"key": []byte(path), "value": w.value} }
	put := func(caller int) error { return s.api.post(ctx, "/kv/put", entry(w.path(caller, 0)), nil) }
	lease := s.sessions[0].Lease()
	switch w.feature {
	case "lock", "lock-set":
		return func(caller int) error { return s.lockAll(ctx, lease, w, caller) }, nil
	case "contend":
		return func(caller int) error { return s.lockAll(ctx, s.sessions[caller].Lease(), w, 0) }, nil
	case "campaign":
		return func(caller int) error {
			var leadership object
			candidate := object{"name": []byte(w.name(caller, 0)), "lease": lease, "value": []byte("candidate")}
			if err := s.api.post(ctx, "/election/campaign", candidate, &leadership); err != nil {
				return err
			}
			return s.api.post(ctx, "/election/resign", object{"leader": leadership["leader"]}, nil)
		}, nil
	case "session":
		return func(int) error {
			var granted object
			if err := s.api.post(ctx, "/lease/grant", object{"TTL": httpTTL}, &granted); err != nil {
				return err
			}
			return s.api.post(ctx, "/lease/revoke", object{"ID": granted["ID"]}, nil)
		}, nil
	case "register":
		value, err := json.Marshal(endpoint)
		return func(caller int) error {
			key := []byte(endpointKey(w.name(caller, 0), 0))
			if err := s.api.post(ctx, "/kv/put", object{"key": key, "value": value, "lease": lease}, nil); err != nil {
				return err
			}
			return s.api.post(ctx, "/kv/deleterange", object{"key": key}, nil)
		}, err
	case "get":
		return func(caller int) error {
			_, err := s.read(ctx, 1, object{"key": []byte(w.path(caller, 0))})
			return err
		}, nil
	case "put":
		return put, nil
	case "txn-put":
		return s.transaction(ctx, w, "request_put", entry), nil
	case "txn-get":
		return s.transaction(ctx, w, "request_range", func(path string) object { return object{"key": []byte(path)} }), nil
	case "list":
		keys := prefixRange(w.prefix)
		keys["keys_only"] = true
		return func(int) error {
			_, err := s.read(ctx, w.count, keys)
			return err
		}, nil
	case "cache":
		return func(int) error { return s.startCache(ctx, w) }, nil
	case "watch":
		return watchPuts(w, put, func() (watcher, error) { return s.watch(ctx, prefixRange(w.prefix)) })
	case "lookup":
		return func(int) error { return s.lookUp(ctx, w) }, nil
	}
	return nil, w.unknown()
}

func prefixRange(prefix string) object {
	return object{"key": []byte(prefix), "range_end": []byte(etcd.GetPrefixRangeEnd(prefix))}
}

// lockAll takes a caller's locks in order, because etcd has no call for a set.
func (s etcdHTTP) lockAll(ctx context.Context, lease etcd.LeaseID, w workload, caller int) error {
	held := make([]etcdEntry, w.count)
	for index := range held {
		lock := object{"name": []byte(w.name(caller, index)), "lease": lease}
		if err := s.api.post(ctx, "/lock/lock", lock, &held[index]); err != nil {
			return err
		}
	}
	for _, lock := range held {
		if err := s.api.post(ctx, "/lock/unlock", object{"key": lock.Key}, nil); err != nil {
			return err
		}
	}
	return nil
}

func (s etcdHTTP) read(ctx context.Context, count int, request object) (etcdRange, error) {
	var response etcdRange
	err := s.api.post(ctx, "/kv/range", request, &response)
	return response, expect(len(response.Entries), count, err)
}

func (s etcdHTTP) transaction(ctx context.Context, w workload, kind string, op func(path string) object) operation {
	return func(caller int) error {
		var txn struct {
			Responses []struct {
				Range etcdRange `json:"response_range"`
			} `json:"responses"`
		}
		ops := items(w, func(index int) object { return object{kind: op(w.path(caller, index))} })
		err := s.api.post(ctx, "/kv/txn", object{"success": ops}, &txn)
		return expect(len(txn.Responses), w.count, err)
	}
}

func (s etcdHTTP) lookUp(ctx context.Context, w workload) error {
	response, err := s.read(ctx, w.count, prefixRange(w.name(0, 0)+"/"))
	for _, entry := range response.Entries {
		var instance struct{ Addr string }
		err = errors.Join(err, json.Unmarshal(entry.Value, &instance))
	}
	return err
}

// startCache reads the prefix into a map, and watches it from that revision.
func (s etcdHTTP) startCache(ctx context.Context, w workload) error {
	keys := prefixRange(w.prefix)
	response, err := s.read(ctx, w.count, keys)
	if err != nil {
		return err
	}
	values := make(map[string][]byte, len(response.Entries))
	for _, entry := range response.Entries {
		values[string(entry.Key)] = entry.Value
	}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	keys["start_revision"] = response.Header.Revision + 1
	_, err = s.watch(watching, keys)
	return expect(len(values), w.count, err)
}

// watch opens a stream, which ends with the context. The headers come with its first message, which confirms the watch.
func (s etcdHTTP) watch(ctx context.Context, keys object) (watcher, error) {
	body, err := s.api.stream(ctx, http.MethodPost, "/watch", object{"create_request": keys})
	if err != nil {
		return nil, err
	}
	messages := jsontext.NewDecoder(body)
	return func() ([]byte, error) {
		var message struct {
			Result struct {
				Events []struct {
					Entry etcdEntry `json:"kv"`
				} `json:"events"`
			} `json:"result"`
		}
		err := json.UnmarshalDecode(messages, &message)
		if err := expect(len(message.Result.Events), 1, err); err != nil {
			return nil, err
		}
		return message.Result.Events[0].Entry.Value, nil
	}, messages.SkipValue()
}
