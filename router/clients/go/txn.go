package wardlock

import (
	"context"
	"net/http"
)

// A Txn is a transaction. If all its conditions hold, the operations in Then run, and otherwise those in Else. Other
// clients that read its paths see all of its changes or none. If it spans shards, a cache, a watch or a list can show a
// part of them for a moment.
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
	f := encodeValue(data)
	f["path"] = path
	return Condition{f}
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
type Op struct{ fields }

// OpGet reads a path.
func OpGet(path string) Op { return Op{fields{"op": "get", "path": path}} }

// OpPut sets the value of a path. It takes the option [WithContentType].
func OpPut(path string, data []byte, options ...WriteOption) Op {
	f := encodeValue(data).with(options)
	f["op"], f["path"] = "put", path
	return Op{f}
}

// OpDelete deletes the value of a path, if it has one.
func OpDelete(path string) Op { return Op{fields{"op": "delete", "path": path}} }

// A TxnResult is the outcome of a transaction.
type TxnResult struct {
	// Succeeded says whether the conditions held.
	Succeeded bool
	// Values has the path and version for each operation that ran, and the data for each [OpGet]. After a retry, the
	// data is nil if the cluster no longer stores the version that was read.
	Values []Value
}

// Commit runs a transaction with up to 128 conditions and operations. A condition that does not hold is not an error.
func (c *Client) Commit(ctx context.Context, txn Txn) (TxnResult, error) {
	body := map[string][]fields{}
	for _, condition := range txn.If {
		body["compare"] = append(body["compare"], condition.fields)
	}
	for branch, ops := range map[string][]Op{"success": txn.Then, "failure": txn.Else} {
		for _, op := range ops {
			body[branch] = append(body[branch], op.fields)
		}
	}
	var response struct {
		Branch  string
		Results []valueDocument
	}
	if err := c.Call(ctx, http.MethodPost, "/txn", body, &response); err != nil {
		return TxnResult{}, err
	}
	result := TxnResult{Succeeded: response.Branch == "success"}
	for _, document := range response.Results {
		result.Values = append(result.Values, document.decode())
	}
	return result, nil
}
