package main

import (
	"encoding/json"
	"slices"
	"strconv"

	"github.com/anishathalye/porcupine"
)

// A lock has one holder at most, and its fencing tokens rise.
//
// No client sees when a grant expires, or when a request without an answer takes effect. The model lets these happen
// just before the first answer that needs them, and moves its clock to the earliest time at which they can.
type lock struct {
	now    int64
	isHeld bool
	// The holder, as far as answers have shown it.
	session json.Number
	token   uint64
	highest uint64
	// The number of grants to acquires without an answer.
	unanswered int
}

type lockRules struct {
	// When each acknowledged grant can end without an acknowledged release. Other grants can end at any time.
	expiry map[uint64]int64
	// The start times of the acquires without an answer, sorted, by session. The key "" has all of them.
	unanswered map[json.Number][]int64
}

func lockModel(h object) (porcupine.Model, []porcupine.Operation) {
	rules := lockRules{map[uint64]int64{}, map[json.Number][]int64{}}
	var operations []porcupine.Operation
	for _, o := range h.Ops {
		if o.What.kind == "unknown" {
			rules.unanswered[""] = append(rules.unanswered[""], o.start())
			rules.unanswered[o.Session] = append(rules.unanswered[o.Session], o.start())
		} else if o.Returned != nil {
			operations = append(operations, o.operation())
		}
		if o.is("granted") {
			rules.expiry[o.What.body.Token] = expiry(h, o)
		}
	}
	for _, starts := range rules.unanswered {
		slices.Sort(starts)
	}
	return porcupine.Model{
		Init: func() any { return lock{} },
		Step: func(state, input, _ any) (bool, any) {
			l, o := state.(lock), input.(op)
			l.now = max(l.now, o.start())
			isLegal := rules.step(&l, o)
			return isLegal && l.now <= o.end(), l
		},
	}, operations
}

// expiry is the first of these: the end of the session, the end of the last lease, and a release without an answer.
func expiry(h object, grant op) int64 {
	end, leaseEnd := h.Sessions[grant.Session].ns(), int64(0)
	for _, o := range h.Ops {
		switch f := o.What.body; {
		case f.Token != grant.What.body.Token:
		case o.Returned != nil && f.Lease != nil:
			leaseEnd = max(leaseEnd, o.start()+f.Lease.ns())
		case o.Returned == nil && o.What.kind == "released":
			end = min(end, o.start())
		}
	}
	if grant.What.body.Lease != nil {
		return min(end, leaseEnd)
	}
	return end
}

func (r lockRules) step(l *lock, o op) bool {
	switch f := o.What.body; o.What.kind {
	case "granted":
		r.expire(l)
		rises := f.Token > l.highest
		l.isHeld, l.session, l.token, l.highest = true, o.Session, f.Token, f.Token
		return rises
	case "refused":
		if f.By == 0 {
			return l.isHeld || r.grantUnanswered(l)
		}
		return r.showsToken(l, f.By)
	case "holds", "renewed":
		return r.showsToken(l, f.Token) && r.showsSession(l, o.Session)
	case "released":
		wasHeld := l.token == f.Token
		l.free()
		return wasHeld
	case "lost":
		if l.token == f.Token {
			r.expire(l)
		}
		return true
	case "read":
		if f.Held == nil {
			r.expire(l)
			return true
		}
		token, err := strconv.ParseUint(f.Held[1].String(), 10, 64)
		return err == nil && r.showsToken(l, token) && r.showsSession(l, f.Held[0])
	}
	panic("unknown operation on a lock: " + o.What.kind)
}

func (l *lock) free() { l.isHeld, l.session, l.token = false, "", 0 }

func (r lockRules) expire(l *lock) {
	l.now = max(l.now, r.expiry[l.token])
	l.free()
}

func (r lockRules) grantUnanswered(l *lock) bool {
	if l.unanswered == len(r.unanswered[""]) {
		return false
	}
	r.expire(l)
	l.isHeld, l.now = true, max(l.now, r.unanswered[""][l.unanswered])
	l.unanswered++
	return true
}

func (r lockRules) showsToken(l *lock, token uint64) bool {
	if l.token == token {
		return true
	}
	if _, isAcknowledged := r.expiry[token]; isAcknowledged || token <= l.highest {
		return false
	}
	isGranted := l.isHeld && l.token == 0 || r.grantUnanswered(l)
	l.token, l.highest = token, token
	return isGranted
}

func (r lockRules) showsSession(l *lock, session json.Number) bool {
	if starts := r.unanswered[session]; l.session == "" && len(starts) > 0 {
		l.session, l.now = session, max(l.now, starts[0])
	}
	return l.session == session
}
