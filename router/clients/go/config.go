package wardlock

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
)

// fields are the members of a JSON object in a request.
type fields map[string]any

// A WriteOption changes a call of [Client.Put] or [Client.Delete].
type WriteOption func(fields)

// IfVersion makes the call fail with [ErrVersionMismatch] unless the path is at this version. Version 0 means that it
// has no value.
func IfVersion(version uint64) WriteOption { return func(f fields) { f["expectedVersion"] = version } }

// WithContentType sets the media type of the value. Without it, a path keeps a type that was named earlier. Any other
// path gets text/plain for UTF-8, and application/octet-stream for other bytes.
func WithContentType(mediaType string) WriteOption {
	return func(f fields) {
		f["contentType"] = mediaType
		delete(f, "keepType")
	}
}

func (f fields) with(options []WriteOption) fields {
	for _, option := range options {
		option(f)
	}
	return f
}

func configPath(path string) string { return "/config/" + url.PathEscape(path) }

// Get returns the value of a path, or [ErrNoValue].
func (c *Client) Get(ctx context.Context, path string) (Value, error) {
	var response struct {
		valueDocument
		attachment `json:"-"`
	}
	if err := c.callWithValues(ctx, http.MethodGet, configPath(path), nil, attachment{}, &response); err != nil {
		return Value{}, err
	}
	return response.decode(response.attachment)
}

// Put sets the value of a path, which can have up to 1 MiB, and returns its new version. The path keeps its
// type, unless you pass [WithContentType].
func (c *Client) Put(ctx context.Context, path string, data []byte, options ...WriteOption) (uint64, error) {
	var put struct {
		Version uint64 `json:"version"`
	}
	var value attachment
	body := value.add(putFields(data, options))
	err := c.callWithValues(ctx, http.MethodPut, configPath(path), body, value, &put)
	return put.Version, err
}

// Delete deletes the value of a path, or fails with [ErrNoValue].
func (c *Client) Delete(ctx context.Context, path string, options ...WriteOption) error {
	target, query := configPath(path), url.Values{}
	for name, value := range (fields{}).with(options) {
		query.Set(name, fmt.Sprint(value))
	}
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	return c.Call(ctx, http.MethodDelete, target, nil, nil)
}
