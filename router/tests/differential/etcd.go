package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"
)

const (
	patience = 20 * time.Second
	// The front's revisions from here on belong to waiters for a mutex, and have no order.
	tickets = 1 << 62
)

// A pair is the same lease or revision on both servers.
type pair = [2]int64

// An etcdSequence uses one name, in one way: a lock and an election with the same name do not exclude each other.
type etcdSequence struct {
	*sequence
	ctx     context.Context
	clients [][2]*grpc.ClientConn
	name    string
	recipe  string
	// The format of a lease ID in a key.
	idFormat string
	leases   []pair
	revoked  map[int]bool
	// The create revisions and the mod revisions so far, and the revisions at which a client can start a watch.
	created, modified, starts []pair
	// The create revisions on etcd of the keys that have held the lock.
	holders map[int64]bool
	watches []*watch
	streams [2]*watchStream
}

// An answer is a response without its numbers, and those of them that a client uses again.
type answer struct {
	text     string
	revision int64
	kvs      []*mvccpb.KeyValue
	hasPut   bool
}

func connectEtcd(addresses [2]string) func(*sequence) {
	clients := make([][2]*grpc.ClientConn, 3)
	for n := range clients {
		for side, address := range addresses {
			clients[n][side] = must(grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()),
				grpc.WithDefaultCallOptions(grpc.WaitForReady(true))))
		}
	}
	return func(base *sequence) {
		ctx, cancel := context.WithTimeout(context.Background(), 2*patience)
		defer cancel()
		s := &etcdSequence{sequence: base, ctx: ctx, clients: clients, holders: map[int64]bool{}, revoked: map[int]bool{}}
		s.name = fmt.Sprintf(pick(base, "n%d.", "/locks/%d/x", "%d/7.", "{%d}é"), s.seed)
		s.recipe, s.idFormat = pick(base, "key", "key", "mutex", "election", "election"), pick(base, "%x", "%x", "%d")
		for range 2 + s.IntN(2) {
			s.grant()
		}
		for range 4 + s.IntN(14) {
			s.step()
		}
		s.compareWatches()
	}
}

// do sends an operation to both servers. It reports whether both have run it.
func (s *etcdSequence) do(kind string, refusable bool, op func(side int) etcd.Op) (answers [2]answer, ok bool) {
	var errs [2]error
	for side, connection := range pick(s.sequence, s.clients...) {
		ctx, cancel := context.WithTimeout(s.ctx, patience)
		response, err := etcd.NewKVFromKVClient(pb.NewKVClient(connection), nil).Do(ctx, op(side))
		cancel()
		answers[side], errs[side] = s.describe(side, response), err
		if side == front {
			s.note("%s: %s at %d, %v", kind, answers[front].text, answers[front].revision, err)
			// A key that has left its queue gets an error, and the front checks a lease even if the branch does not run.
			if code := status.Code(err); refusable && (code == codes.Unimplemented || code == codes.Aborted || strings.Contains(fmt.Sprint(err), "lease not found")) {
				s.counts[kind+", refused"]++
				return answers, false
			}
		}
	}
	s.counts[kind]++
	s.expect(fmt.Sprint(errs[front]) == fmt.Sprint(errs[original]), kind+", error", errs[front], errs[original])
	return answers, errs[front] == nil
}

// compare is like do, and expects the same answer up to a renumbering of revisions.
func (s *etcdSequence) compare(kind string, refusable bool, op func(side int) etcd.Op) {
	answers, ok := s.do(kind, refusable, op)
	if !ok {
		return
	}
	ours, theirs := answers[front], answers[original]
	s.expect(ours.text == theirs.text, kind, ours.text, theirs.text)
	if ours.revision < tickets {
		s.starts = append(s.starts, pair{ours.revision + 1, theirs.revision + 1})
	}
	if ours.hasPut && kind == "create" {
		s.renumber(&s.created, pair{ours.revision, theirs.revision})
	}
	for n, kv := range ours.kvs {
		s.renumber(&s.created, pair{kv.CreateRevision, theirs.kvs[n].CreateRevision})
		if s.recipe == "key" {
			modified := pair{kv.ModRevision, theirs.kvs[n].ModRevision}
			s.renumber(&s.modified, modified)
			s.starts = append(s.starts, modified)
		}
	}
}

// renumber checks that a revision has the same place among the known ones on both servers.
func (s *etcdSequence) renumber(known *[]pair, next pair) {
	for _, other := range *known {
		if max(other[front], next[front]) < tickets {
			same := (other[front] < next[front]) == (other[original] < next[original]) && (other[front] == next[front]) == (other[original] == next[original])
			s.expect(same, "order of revisions", pair{other[front], next[front]}, pair{other[original], next[original]})
		}
	}
	*known = append(*known, next)
}

func (s *etcdSequence) describe(side int, response etcd.OpResponse) (a answer) {
	add := func(what string, kvs ...*mvccpb.KeyValue) {
		a.text += what + " "
		for _, kv := range kvs {
			if kv != nil {
				a.text, a.kvs = a.text+s.show(side, kv), append(a.kvs, kv)
			}
		}
	}
	switch get, put, del, txn := response.Get(), response.Put(), response.Del(), response.Txn(); {
	case get != nil:
		a.revision = get.Header.Revision
		add(fmt.Sprint("got ", min(get.Count, 1)), get.Kvs...)
	case put != nil:
		a.revision = put.Header.Revision
		add("put", put.PrevKv)
	case del != nil:
		a.revision = del.Header.Revision
		add(fmt.Sprint("deleted ", del.Deleted), del.PrevKvs...)
	case txn != nil:
		a.revision, a.hasPut = txn.Header.Revision, txn.Succeeded
		add(fmt.Sprint(txn.Succeeded))
		for _, step := range txn.Responses {
			add(fmt.Sprint(step.GetResponseDeleteRange().GetDeleted()), append(step.GetResponseRange().GetKvs(), step.GetResponsePut().GetPrevKv())...)
		}
	}
	return a
}

func (s *etcdSequence) show(side int, kv *mvccpb.KeyValue) string {
	version := kv.Version
	// A proclamation does not change the version.
	if s.recipe == "election" {
		version = min(version, 1)
	}
	return s.withoutIDs(side, fmt.Sprintf("[%s=%q v%d "+s.idFormat+"]", kv.Key, kv.Value, version, kv.Lease))
}

func (s *etcdSequence) withoutIDs(side int, text string) string {
	for n, lease := range s.leases {
		text = strings.ReplaceAll(text, fmt.Sprintf(s.idFormat, lease[side]), fmt.Sprint("L", n))
	}
	return text
}
