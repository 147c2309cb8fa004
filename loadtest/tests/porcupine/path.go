package main

import (
	"slices"

	"github.com/anishathalye/porcupine"
)

// A rollback must find a version that is at most this far back.
const keptVersions = 31

// A path is a register in which each change creates the next version.
type path struct {
	first    uint64
	contents []content
}

type content struct {
	exists bool
	value  uint64
}

// A change without an answer never returns, so Porcupine can put it last, where it has no visible effect.
func pathModel(h object) (porcupine.Model, []porcupine.Operation) {
	var operations []porcupine.Operation
	lowest, unanswered := uint64(never), uint64(0)
	for _, o := range h.Ops {
		operations = append(operations, o.operation())
		f := o.What.body
		if f.Found != nil {
			f.Version = f.Found[0]
		}
		if o.Returned == nil {
			unanswered++
		} else if version := max(f.Version, f.Current); version > 0 {
			lowest = min(lowest, version)
		}
	}
	model := porcupine.NondeterministicModel{
		// The versions of a new path need not start at 1.
		Init: func() (states []any) {
			for unseen := range min(unanswered+1, lowest) {
				states = append(states, path{first: lowest - unseen})
			}
			return states
		},
		Step: func(state, input, _ any) []any {
			if p := state.(path); p.step(input.(op)) {
				return []any{p}
			}
			return nil
		},
		Equal: func(a, b any) bool {
			return a.(path).first == b.(path).first && slices.Equal(a.(path).contents, b.(path).contents)
		},
	}
	return model.ToModel(), operations
}

func (p *path) step(o op) bool {
	switch f := o.What.body; o.What.kind {
	case "made":
		return p.change(f) && p.last() == f.Version
	case "unknown":
		p.change(f)
		return true
	case "mismatch":
		return !p.matches(f.Expected) && p.current() == f.Current
	case "missing":
		_, isPossible := p.resultOf(f.Change)
		isOld := f.Change.kind == "rollback" && f.Change.body+keptVersions < p.last()
		return p.matches(f.Expected) && (!isPossible || isOld)
	case "read":
		if f.Found == nil {
			return p.current() == 0
		}
		return p.current() == f.Found[0] && p.at(f.Found[0]) == content{true, f.Found[1]}
	case "watched":
		if f.Value == nil {
			return p.has(f.Version) && !p.at(f.Version).exists
		}
		return p.at(f.Version) == content{true, *f.Value}
	}
	panic("unknown operation on a path: " + o.What.kind)
}

func (p *path) change(f fields) bool {
	result, isPossible := p.resultOf(f.Change)
	if !isPossible || !p.matches(f.Expected) {
		return false
	}
	// Porcupine keeps the earlier state, which must not share spare capacity with this one.
	p.contents = append(slices.Clip(p.contents), result)
	return true
}

func (p *path) resultOf(change *variant[uint64]) (result content, isPossible bool) {
	switch change.kind {
	case "put":
		return content{true, change.body}, true
	case "delete":
		return content{}, p.current() != 0
	case "rollback":
		return p.at(change.body), p.at(change.body).exists
	}
	panic("unknown change: " + change.kind)
}

func (p *path) last() uint64 { return p.first + uint64(len(p.contents)) - 1 }

func (p *path) has(version uint64) bool { return p.first <= version && version <= p.last() }

func (p *path) matches(expected *uint64) bool { return expected == nil || *expected == p.current() }

func (p *path) at(version uint64) content {
	if !p.has(version) {
		return content{}
	}
	return p.contents[version-p.first]
}

// current is the version that clients see, which is 0 without a value.
func (p *path) current() uint64 {
	if !p.at(p.last()).exists {
		return 0
	}
	return p.last()
}
