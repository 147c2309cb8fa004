package wardlock

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
)

// fields are the members of a JSON object in a request.
type fields map[string]any

// A change is the body of a put, or an operation of a transaction. It is no map, because encoding one takes much longer.
type change struct {
	Op              string  `json:"op,omitzero"`
	Path            *string `json:"path,omitzero"`
	Value           *span   `json:"value,omitzero"`
	Encoding        string  `json:"encoding,omitzero"`
	ContentType     *string `json:"contentType,omitzero"`
	KeepType        bool    `json:"keepType,omitzero"`
	ExpectedVersion *uint64 `json:"expectedVersion,omitzero"`

	data []byte // the value of a put, until it is attached
}

// A WriteOption changes a call of [Client.Put] or [Client.Delete].
type WriteOption func(*change)

// IfVersion makes the call fail with [ErrVersionMismatch] unless the path is at this version. Version 0 means that it
// has no value.
func IfVersion(version uint64) WriteOption { return func(c *change) { c.ExpectedVersion = &version } }

// WithContentType sets the media type of the value. Without it, a path keeps a type that was named earlier. Any other
// path gets text/plain for UTF-8, and application/octet-stream for other bytes.
func WithContentType(mediaType string) WriteOption {
	return func(c *change) { c.ContentType, c.KeepType = &mediaType, false }
}

func (c change) with(options []WriteOption) change {
	for _, option := range options {
		option(&c)
	}
	return c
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
	body := value.attach(newPut(data, options))
	err := c.callWithValues(ctx, http.MethodPut, configPath(path), body, value, &put)
	return put.Version, err
}

// Delete deletes the value of a path, or fails with [ErrNoValue].
func (c *Client) Delete(ctx context.Context, path string, options ...WriteOption) error {
	target, query, wanted := configPath(path), url.Values{}, change{}.with(options)
	if wanted.ContentType != nil {
		return newError(ErrInvalid, nil, "a deletion takes no content type")
	}
	if wanted.ExpectedVersion != nil {
		query.Set("expectedVersion", fmt.Sprint(*wanted.ExpectedVersion))
	}
	if len(query) > 0 {
		target += "?" + query.Encode()
	}
	return c.Call(ctx, http.MethodDelete, target, nil, nil)
}
