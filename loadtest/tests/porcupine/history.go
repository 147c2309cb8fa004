package main

import (
	"encoding/json"
	"fmt"
	"math"
	"os"

	"github.com/anishathalye/porcupine"
)

const never = math.MaxInt64

// A history is a line of `chaos --histories`. Its kind is "lock" or "path".
type history = variant[object]

type object struct {
	Name string `json:"name"`
	Ops  []op   `json:"ops"`
	// The earliest time at which each session can expire.
	Sessions map[json.Number]duration `json:"sessions"`
}

type op struct {
	Session json.Number `json:"session"`
	Invoked duration    `json:"invoked"`
	// Nil if the outcome is unknown.
	Returned *duration       `json:"returned"`
	What     variant[fields] `json:"what"`
}

// fields has those of all kinds of operations. Fencing tokens and versions start at 1.
type fields struct {
	Token uint64    `json:"token"`
	Lease *duration `json:"lease,omitempty"`
	By    uint64    `json:"by,omitempty"`
	// A session and its fencing token.
	Held *[2]json.Number `json:"held,omitempty"`

	Change   *variant[uint64] `json:"change,omitempty"`
	Expected *uint64          `json:"expected,omitempty"`
	Version  uint64           `json:"version"`
	Current  uint64           `json:"current"`
	Value    *uint64          `json:"value,omitempty"`
	// A version and its value.
	Found *[2]uint64 `json:"found,omitempty"`
}

func (o op) start() int64 { return o.Invoked.ns() }

func (o op) end() int64 {
	if o.Returned == nil {
		return never
	}
	return o.Returned.ns()
}

// is tells whether the operation got an answer of this kind.
func (o op) is(kind string) bool { return o.What.kind == kind && o.Returned != nil }

func (o op) operation() porcupine.Operation {
	return porcupine.Operation{Input: o, Call: o.start(), Return: o.end()}
}

type duration struct {
	Secs  int64 `json:"secs"`
	Nanos int64 `json:"nanos"`
}

func (d duration) ns() int64 { return d.Secs*1e9 + d.Nanos }

// A variant is a value of a Rust enum: "kind", or {"kind": body}.
type variant[T any] struct {
	kind   string
	body   T
	isBare bool
}

func (v *variant[T]) UnmarshalJSON(text []byte) error {
	if v.isBare = text[0] == '"'; v.isBare {
		return json.Unmarshal(text, &v.kind)
	}
	var tagged map[string]T
	err := json.Unmarshal(text, &tagged)
	for kind, body := range tagged {
		v.kind, v.body = kind, body
	}
	return err
}

func (v variant[T]) MarshalJSON() ([]byte, error) {
	if v.isBare {
		return json.Marshal(v.kind)
	}
	return json.Marshal(map[string]T{v.kind: v.body})
}

func read(path string) ([]history, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	var histories []history
	for decoder := json.NewDecoder(file); decoder.More(); {
		var h history
		if err := decoder.Decode(&h); err != nil {
			return nil, fmt.Errorf("%s:%d: %w", path, len(histories)+1, err)
		}
		histories = append(histories, h)
	}
	return histories, nil
}

func write(path string, histories []history) error {
	var text []byte
	for _, h := range histories {
		line, err := json.Marshal(h)
		if err != nil {
			return err
		}
		text = append(append(text, line...), '\n')
	}
	return os.WriteFile(path, text, 0o644)
}
