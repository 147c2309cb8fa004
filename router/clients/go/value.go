package wardlock

import (
	"bytes"
	"unicode/utf8"
)

// A Value is the content of a configuration path.
//
// To store it at any path with its bytes and its type, pass Data and WithContentType(ContentType) to [Client.Put] or
// [OpPut]. To compare with it, pass Data to [ValueIs].
type Value struct {
	Path string
	// Data has exactly the bytes that were put.
	Data        []byte
	ContentType string
	// Version counts the changes of the path. It is 0 if the path has no value.
	Version uint64
	// Forgotten says that Data is nil because the cluster no longer stores this version, and not because the value was
	// empty. That happens only in an [Event] or a [TxnResult].
	Forgotten bool
}

func (v Value) clone() Value {
	v.Data = bytes.Clone(v.Data)
	return v
}

// A valueDocument is a value in a response or an event. Its bytes are attached to the answer.
type valueDocument struct {
	Path        string `json:"path"`
	Value       *span  `json:"value"`
	ContentType string `json:"contentType"`
	Version     uint64 `json:"version"`
	Forgotten   bool   `json:"forgotten"`
}

func (d valueDocument) decode(from attachment) (v Value, err error) {
	v = Value{Path: d.Path, ContentType: d.ContentType, Version: d.Version, Forgotten: d.Forgotten}
	if d.Value != nil {
		v.Data, err = from.take(*d.Value)
	}
	return v, err
}

// newPut returns a put. Its type is only a guess, so that of the path takes precedence.
func newPut(data []byte, options []WriteOption) change {
	guess := "application/octet-stream"
	if utf8.Valid(data) {
		guess = "text/plain; charset=utf-8"
	}
	return change{Encoding: "attached", ContentType: &guess, KeepType: true, data: data}.with(options)
}
