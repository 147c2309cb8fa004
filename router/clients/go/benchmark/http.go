package main

import (
	"bytes"
	"context"
	"encoding/json/v2"
	"fmt"
	"io"
	"net/http"
	"runtime"
)

// httpTTL is the TTL of a session in seconds. It outlasts a measurement, so that no keep-alive is needed.
const httpTTL = 3600

// An object is a JSON object of a request.
type object = map[string]any

// An httpAPI is a server that net/http calls over HTTP/1.1, with a connection for each caller that stays open.
type httpAPI struct {
	client *http.Client
	base   string
}

func newHTTPAPI(base string, w workload) httpAPI {
	return httpAPI{&http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: w.callers}}, base}
}

func httpLibrary() string { return "net/http " + runtime.Version() }

// open returns the body of a successful response.
func (a httpAPI) open(ctx context.Context, method, path, contentType string, body []byte) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, method, a.base+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if body != nil {
		request.Header.Set("Content-Type", contentType)
	}
	response, err := a.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= http.StatusMultipleChoices {
		problem, _ := readAll(response.Body, nil)
		return nil, fmt.Errorf("%s %s: %s: %s", method, path, response.Status, problem)
	}
	return response.Body, nil
}

// stream sends a JSON object, or no body if that is nil.
func (a httpAPI) stream(ctx context.Context, method, path string, request object) (io.ReadCloser, error) {
	if request == nil {
		return a.open(ctx, method, path, "", nil)
	}
	body, err := json.Marshal(request)
	if err != nil {
		return nil, err
	}
	return a.open(ctx, method, path, "application/json", body)
}

// call decodes the response's JSON, unless response is nil.
func (a httpAPI) call(ctx context.Context, method, path string, request object, response any) error {
	body, err := readAll(a.stream(ctx, method, path, request))
	if err != nil || response == nil {
		return err
	}
	return json.Unmarshal(body, response)
}

func (a httpAPI) post(ctx context.Context, path string, request object, response any) error {
	return a.call(ctx, http.MethodPost, path, request, response)
}

func (a httpAPI) get(ctx context.Context, path string, response any) error {
	return a.call(ctx, http.MethodGet, path, nil, response)
}

// readAll reads a body to its end, so that its connection can be used again.
func readAll(body io.ReadCloser, err error) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}
