package wardlock

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"unicode/utf8"
)

// A Value is the content of a configuration path.
type Value struct {
	Path string
	// Data has the bytes that were put. A value with a JSON content type comes without white space between tokens.
	Data        []byte
	ContentType string
	// Version counts the changes of the path. It is 0 if the path has no value.
	Version uint64

	revision uint64 // orders the changes of a path even if its versions start over
}

// A valueDocument is a value in a response or an event.
type valueDocument struct {
	Path        string          `json:"path"`
	Value       json.RawMessage `json:"value"`
	Encoding    string          `json:"encoding"`
	ContentType string          `json:"contentType"`
	Size        int             `json:"size"`
	Version     uint64          `json:"version"`
	Revision    uint64          `json:"revision"`
}

func (d valueDocument) decode() Value {
	v := Value{Path: d.Path, Data: d.Value, ContentType: d.ContentType, Version: d.Version, revision: d.Revision}
	var text string
	if len(d.Value) == 0 || d.Value[0] != '"' || json.Unmarshal(d.Value, &text) != nil {
		return v
	}
	if d.Encoding == "base64" {
		v.Data, _ = base64.StdEncoding.DecodeString(text)
	} else if len(text) == d.Size { // otherwise the value is a JSON string, and the quotes are part of it
		v.Data = []byte(text)
	}
	return v
}

// maxValueDepth leaves room for the documents around a value within the 10,000 levels that encoding/json reads.
const maxValueDepth = 9900

// encodeDeepValues returns a message of the gateway in which the JSON values that are nested too deeply are in base64.
func encodeDeepValues(message []byte) (result []byte) {
	const field = `"value":`
	for {
		before, rest, found := bytes.Cut(message, []byte(field))
		if result = append(result, before...); !found {
			return result
		}
		length, depth := measureNesting(rest)
		if result, message = append(result, field...), rest[length:]; depth > maxValueDepth {
			result = fmt.Appendf(result, `"%s","encoding":"base64"`, base64.StdEncoding.EncodeToString(rest[:length]))
		} else {
			result = append(result, rest[:length]...)
		}
	}
}

// measureNesting returns the length and the depth of the array or object with which text begins, or else zeros.
func measureNesting(text []byte) (length, maxDepth int) {
	for i, depth, inString := 0, 0, false; i < len(text) && (i == 0 || depth > 0); i++ {
		switch c := text[i]; {
		case c == '\\':
			i++
		case c == '"':
			inString = !inString
		case inString:
		case c == '[', c == '{':
			depth++
			maxDepth = max(maxDepth, depth)
		case c == ']', c == '}':
			if depth--; depth == 0 {
				return i + 1, maxDepth
			}
		}
	}
	return 0, 0
}

// fields are the members of a JSON object in a request.
type fields map[string]any

func encodeValue(data []byte) fields {
	contentType := "application/octet-stream"
	if utf8.Valid(data) {
		contentType = "text/plain; charset=utf-8"
	}
	return fields{"value": base64.StdEncoding.EncodeToString(data), "encoding": "base64", "contentType": contentType}
}

// A WriteOption changes a call of [Client.Put] or [Client.Delete].
type WriteOption func(fields)

// IfVersion makes the call fail with [ErrVersionMismatch] unless the path is at this version. Version 0 means that it
// has no value.
func IfVersion(version uint64) WriteOption { return func(f fields) { f["expectedVersion"] = version } }

// WithContentType sets the media type of the value. The default is text/plain for UTF-8, and
// application/octet-stream for other bytes.
func WithContentType(mediaType string) WriteOption {
	return func(f fields) { f["contentType"] = mediaType }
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
	var document valueDocument
	err := c.get(ctx, configPath(path), &document)
	return document.decode(), err
}

// Put sets the value of a path, which can have up to 1 MiB, and returns its new version.
func (c *Client) Put(ctx context.Context, path string, data []byte, options ...WriteOption) (uint64, error) {
	var put struct{ Version uint64 }
	err := c.Call(ctx, http.MethodPut, configPath(path), encodeValue(data).with(options), &put)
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

// Paths returns the sorted paths that have a value and begin with the prefix.
func (c *Client) Paths(ctx context.Context, prefix string) ([]string, error) {
	paths, _, err := c.listPaths(ctx, prefix)
	return paths, err
}

func (c *Client) listPaths(ctx context.Context, prefix string) (paths []string, token string, err error) {
	configs, token, err := list[struct{ Path string }](ctx, c, "/config", url.Values{"prefix": {prefix}}, "configs")
	for _, config := range configs {
		paths = append(paths, config.Path)
	}
	return paths, token, err
}

// list reads all pages of a list, whose items are in the given field. It also returns the watch token of the first
// page, from which a watch sees every change that the pages may have missed.
func list[T any](ctx context.Context, c *Client, path string, query url.Values, field string) ([]T, string, error) {
	var all []T
	var token string
	for query.Set("limit", "1000"); ; {
		var page map[string]json.RawMessage
		if err := c.get(ctx, path+"?"+query.Encode(), &page); err != nil {
			return nil, "", err
		}
		var items []T
		var next string
		err := errors.Join(json.Unmarshal(page[field], &items), json.Unmarshal(page["next"], &next))
		if token == "" {
			err = errors.Join(err, json.Unmarshal(page["token"], &token))
		}
		if err != nil {
			return nil, "", newError("internal", err, "cannot decode the response to GET %s", path)
		}
		if all = append(all, items...); next == "" {
			return all, token, nil
		}
		query.Set("after", next)
	}
}
