package wardlock

import (
	"bytes"
	"slices"
)

// A span is the offset and the length of a value among the bytes that are attached to a call or an answer.
type span [2]int

// An attachment has the bytes of a call or an answer. A result that embeds one gets those of its answer.
type attachment struct{ attached []byte }

func (a *attachment) receive(attached []byte) { a.attached = attached }

// add copies a value, and returns its place.
func (a *attachment) add(data []byte) *span {
	a.attached = append(a.attached, data...)
	return &span{len(a.attached) - len(data), len(data)}
}

// attach copies the value of a change, if it is a put, and returns the change that refers to it.
func (a *attachment) attach(c change) change {
	if c.Encoding != "" {
		c.Value = a.add(c.data)
	}
	return c
}

// share returns a value without copying it, so it keeps the other values of its answer in memory.
func (a attachment) share(s span) ([]byte, error) {
	offset, length := s[0], s[1]
	switch {
	case offset < 0 || length < 0 || length > len(a.attached)-offset:
		return nil, newError("internal", nil, "a value lies outside the %d bytes of its answer", len(a.attached))
	case length == 0:
		return []byte{}, nil
	}
	return slices.Clip(a.attached[offset : offset+length]), nil
}

// take returns a value that keeps no other value in memory.
func (a attachment) take(s span) ([]byte, error) {
	value, err := a.share(s)
	if len(value) < len(a.attached) {
		value = bytes.Clone(value)
	}
	return value, err
}
