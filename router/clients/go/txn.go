package wardlock

import (
	"bytes"
	"context"
	"maps"
	"net/http"
	"slices"
)

// A Txn is a transaction. If all its conditions hold, the operations in Then run, and otherwise those in Else. Other
// clients that read its paths see all of its changes or none. So do a [Snapshot] and a cache of values, whereas a watch
// delivers the changes one by one.
type Txn struct {
	If   []Condition
	Then []Op
	Else []Op
}

// A Condition is a comparison in a transaction.
type Condition struct{ fields }

// VersionIs holds if the path is at this version. Version 0 means that it has no value.
func VersionIs(path string, version uint64) Condition {
	return Condition{fields{"path": path, "version": version}}
}

// Exists holds if the path has a value.
func Exists(path string) Condition { return Condition{fields{"path": path, "exists": true}} }

// ValueIs holds if the path has these bytes.
func ValueIs(path string, data []byte) Condition {
	return Condition{fields{"path": path, "value": bytes.Clone(data)}}
}

// StillHeld holds if the lock is held when the transaction commits.
func (l *Lock) StillHeld() Condition { return l.condition(0) }

// StillHeld holds if the leadership lasts when the transaction commits.
func (l *Leadership) StillHeld() Condition { return l.condition(0) }

// StillHeld returns one condition for each lock of the set.
func (s *LockSet) StillHeld() []Condition {
	conditions := make([]Condition, len(s.grants))
	for i := range conditions {
		conditions[i] = s.condition(i)
	}
	return conditions
}

func (g *guard) condition(i int) Condition {
	held := g.grant(i)
	return Condition{fields{string(g.claim.keys[i].kind): held.Name, "lockId": held.ID}}
}

// An Op is an operation in a transaction.
type Op struct{ change change }

// OpGet reads a path.
func OpGet(path string) Op { return Op{change{Op: "get", Path: &path}} }

// OpPut sets the value of a path, as [Client.Put] does. It takes the option [WithContentType].
func OpPut(path string, data []byte, options ...WriteOption) Op {
	put := newPut(bytes.Clone(data), options)
	put.Op, put.Path = "put", &path
	return Op{put}
}

// OpDelete deletes the value of a path, if it has one.
func OpDelete(path string) Op { return Op{change{Op: "delete", Path: &path}} }

// A TxnResult is the outcome of a transaction.
type TxnResult struct {
	// Succeeded says whether the conditions held.
	Succeeded bool
	// Values has the path and version for each operation that ran, and the data for each [OpGet]. After a retry, a
	// value that was read can be [Value.Forgotten].
	Values []Value
}

// Commit runs a transaction with up to 128 conditions and operations. A condition that does not hold is not an error.
func (c *Client) Commit(ctx context.Context, txn Txn) (TxnResult, error) {
	var values attachment
	body := struct {
		Compare   []fields `json:"compare,omitempty"`
		Success   []change `json:"success,omitempty"`
		Failure   []change `json:"failure,omitempty"`
		UniqueKey bool     `json:"uniqueKey"`
	}{Success: changes(txn.Then, &values), Failure: changes(txn.Else, &values), UniqueKey: true}
	for _, condition := range txn.If {
		body.Compare = append(body.Compare, condition.attachTo(&values))
	}
	var response struct {
		attachment `json:"-"`
		Branch     string          `json:"branch"`
		Results    []valueDocument `json:"results"`
	}
	if err := c.callWithValues(ctx, http.MethodPost, "/txn", body, values, &response); err != nil {
		return TxnResult{}, err
	}
	result := TxnResult{Succeeded: response.Branch == "success", Values: slices.Grow([]Value(nil), len(response.Results))}
	for _, document := range response.Results {
		value, err := document.decode(response.attachment)
		if err != nil {
			return TxnResult{}, err
		}
		result.Values = append(result.Values, value)
	}
	return result, nil
}

func changes(ops []Op, values *attachment) []change {
	all := make([]change, len(ops))
	for i, op := range ops {
		all[i] = values.attach(op.change)
	}
	return all
}

// attachTo copies the value of a comparison, if it has one, and returns the fields that refer to it.
func (c Condition) attachTo(values *attachment) fields {
	data, ok := c.fields["value"].([]byte)
	if !ok {
		return c.fields
	}
	f := maps.Clone(c.fields)
	f["value"], f["encoding"] = values.add(data), "attached"
	return f
}
