package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json/v2"
	"errors"
	"net/http"
	"net/url"
)

// wardlockHTTP uses the HTTP API as router/HTTP.md describes it. A single value travels as the bare body.
type wardlockHTTP struct {
	wardlockSystem
	api      httpAPI
	sessions []string
}

// A shownValue is a configuration value in a JSON document.
type shownValue struct {
	Path     string `json:"path"`
	Value    string `json:"value"`
	Encoding string `json:"encoding"`
}

func (v shownValue) bytes() ([]byte, error) {
	if v.Encoding == "base64" {
		return base64.StdEncoding.DecodeString(v.Value)
	}
	return []byte(v.Value), nil
}

// A grant is a lock that is held, as a release names it.
type grant struct {
	LockName string `json:"lockName,omitzero"`
	LockID   string `json:"lockId"`
}

func connectWardlockHTTP(ctx context.Context, address string, w workload) (system, error) {
	library, err := dialWardlock(ctx, address)
	if err != nil {
		return nil, err
	}
	s := wardlockHTTP{library, newHTTPAPI("http://"+address+"/api/v1", w), make([]string, w.sessions())}
	return s, forEach(len(s.sessions), 1, func(caller, _ int) (err error) {
		s.sessions[caller], err = s.openSession(ctx)
		return err
	})
}

func (wardlockHTTP) library() string { return httpLibrary() }

func (s wardlockHTTP) Close() error {
	defer s.api.client.CloseIdleConnections()
	closeSession := func(caller, _ int) error { return s.delete(context.Background(), "/sessions/"+s.sessions[caller]) }
	return errors.Join(forEach(len(s.sessions), 1, closeSession), s.wardlockSystem.Close())
}

func (s wardlockHTTP) prepare(ctx context.Context, w workload) (operation, error) {
	put := func(caller int) error {
		_, err := readAll(s.api.open(ctx, http.MethodPut, "/config/"+w.path(caller, 0), "text/plain", w.value))
		return err
	}
	prefix, text := "prefix="+url.QueryEscape(w.prefix), string(w.value)
	switch w.feature {
	case "lock":
		return func(caller int) error { return s.lock(ctx, s.sessions[0], w.name(caller, 0)) }, nil
	case "contend":
		return func(caller int) error { return s.lock(ctx, s.sessions[caller], w.name(0, 0)) }, nil
	case "lock-set":
		return func(caller int) error { return s.lockSet(ctx, w, caller) }, nil
	case "campaign":
		return func(caller int) error { return s.campaign(ctx, w.name(caller, 0)) }, nil
	case "session":
		return func(int) error {
			session, err := s.openSession(ctx)
			if err != nil {
				return err
			}
			return s.delete(ctx, "/sessions/"+session)
		}, nil
	case "register":
		return func(caller int) error {
			path := "/services/" + w.name(caller, 0) + "/instances/0"
			instance := object{"address": instanceHost, "port": instancePort, "sessionId": s.sessions[0]}
			if err := s.api.call(ctx, http.MethodPut, path, instance, nil); err != nil {
				return err
			}
			return s.delete(ctx, path)
		}, nil
	case "get":
		return func(caller int) error {
			value, err := readAll(s.api.stream(ctx, http.MethodGet, "/config/"+w.path(caller, 0)+"?raw", nil))
			return expect(len(value), len(w.value), err)
		}, nil
	case "put":
		return put, nil
	case "txn-put":
		return s.transaction(ctx, w, func(path string) object { return object{"op": "put", "path": path, "value": text} }), nil
	case "txn-get":
		return s.transaction(ctx, w, func(path string) object { return object{"op": "get", "path": path} }), nil
	case "list":
		return func(int) error {
			var list struct {
				Paths []string `json:"paths"`
			}
			err := s.api.get(ctx, "/config:snapshot?values=false&"+prefix, &list)
			return expect(len(list.Paths), w.count, err)
		}, nil
	case "cache":
		return func(int) error { return s.startCache(ctx, w, prefix) }, nil
	case "watch":
		return watchPuts(w, put, func() (watcher, error) { return s.watch(ctx, prefix) })
	case "lookup":
		return func(int) error {
			var service struct {
				Instances []struct {
					ID      string `json:"instanceId"`
					Address string `json:"address"`
					Port    int    `json:"port"`
				} `json:"instances"`
			}
			err := s.api.get(ctx, "/services/"+w.name(0, 0)+"?limit=1000", &service)
			return expect(len(service.Instances), w.count, err)
		}, nil
	}
	return nil, w.unknown()
}

func (s wardlockHTTP) delete(ctx context.Context, path string) error {
	return s.api.call(ctx, http.MethodDelete, path, nil, nil)
}

func (s wardlockHTTP) openSession(ctx context.Context) (string, error) {
	var session struct {
		ID string `json:"sessionId"`
	}
	err := s.api.post(ctx, "/sessions", object{"clientId": "bench", "ttl": httpTTL}, &session)
	return session.ID, err
}

func (s wardlockHTTP) lock(ctx context.Context, session, name string) error {
	var held grant
	if err := s.api.post(ctx, "/locks/"+name+"/acquire", object{"sessionId": session, "wait": 60}, &held); err != nil {
		return err
	}
	return s.api.post(ctx, "/locks/"+name+"/release", object{"lockId": held.LockID}, nil)
}

func (s wardlockHTTP) lockSet(ctx context.Context, w workload, caller int) error {
	var held struct {
		Locks []grant `json:"locks"`
	}
	locks := items(w, func(index int) object { return object{"lockName": w.name(caller, index)} })
	err := s.api.post(ctx, "/locks:acquire", object{"sessionId": s.sessions[0], "locks": locks, "wait": 60}, &held)
	if err := expect(len(held.Locks), w.count, err); err != nil {
		return err
	}
	return s.api.post(ctx, "/locks:release", object{"locks": held.Locks}, nil)
}

// campaign resigns by the id of the leadership, so it fails if the candidate has lost.
func (s wardlockHTTP) campaign(ctx context.Context, name string) error {
	var leadership grant
	candidate := object{"candidateId": "candidate", "sessionId": s.sessions[0], "wait": 60}
	if err := s.api.post(ctx, "/leader/election/"+name, candidate, &leadership); err != nil {
		return err
	}
	return s.api.post(ctx, "/leader/"+name+"/resign", object{"lockId": leadership.LockID}, nil)
}

func (s wardlockHTTP) transaction(ctx context.Context, w workload, op func(path string) object) operation {
	return func(caller int) error {
		var txn struct {
			Results []shownValue `json:"results"`
		}
		ops := items(w, func(index int) object { return op(w.path(caller, index)) })
		if err := s.api.post(ctx, "/txn", object{"success": ops}, &txn); err != nil {
			return err
		}
		return expectValues(txn.Results, w.count)
	}
}

// expectValues decodes values into a map by their paths, and checks their number.
func expectValues(shown []shownValue, count int) (err error) {
	values := make(map[string][]byte, len(shown))
	for _, value := range shown {
		if values[value.Path], err = value.bytes(); err != nil {
			return err
		}
	}
	return expect(len(values), count, nil)
}

// startCache reads the prefix into a map, and watches it from the snapshot's token.
func (s wardlockHTTP) startCache(ctx context.Context, w workload, prefix string) error {
	var snapshot struct {
		Configs []shownValue `json:"configs"`
		Token   string       `json:"token"`
	}
	if err := s.api.get(ctx, "/config:snapshot?"+prefix, &snapshot); err != nil {
		return err
	}
	watching, cancel := context.WithCancel(ctx)
	defer cancel()
	_, err := s.watch(watching, prefix+"&since="+url.QueryEscape(snapshot.Token))
	return errors.Join(err, expectValues(snapshot.Configs, w.count))
}

// watch opens a stream of server-sent events, which ends with the context.
func (s wardlockHTTP) watch(ctx context.Context, query string) (watcher, error) {
	body, err := s.api.stream(ctx, http.MethodGet, "/watch?kind=config&"+query, nil)
	lines := bufio.NewReader(body)
	return func() ([]byte, error) {
		for {
			line, err := lines.ReadBytes('\n')
			if err != nil {
				return nil, err
			}
			if data, isData := bytes.CutPrefix(line, []byte("data:")); isData {
				var event shownValue
				if err := json.Unmarshal(data, &event); err != nil {
					return nil, err
				}
				return event.bytes()
			}
		}
	}, err
}
