package main

import (
	"fmt"
	"slices"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

// A keyOf gives the same key on each server.
type keyOf func(side int) string

func (s *etcdSequence) grant() {
	var lease pair
	for side, connection := range pick(s.sequence, s.clients...) {
		lease[side] = must(pb.NewLeaseClient(connection).LeaseGrant(s.ctx, &pb.LeaseGrantRequest{TTL: int64(3 * patience.Seconds())})).ID
	}
	s.leases = append(s.leases, lease)
}

// queue reads the name's keys from etcd, oldest first, to tell which of the listed differences apply.
func (s *etcdSequence) queue() []*mvccpb.KeyValue {
	kv := etcd.NewKVFromKVClient(pb.NewKVClient(s.clients[0][original]), nil)
	queue := must(kv.Get(s.ctx, s.name, etcd.WithPrefix(), etcd.WithSort(etcd.SortByCreateRevision, etcd.SortAscend))).Kvs
	if len(queue) > 0 {
		s.holders[queue[0].CreateRevision] = true
	}
	return queue
}

func create(key, value string, lease int64, reads ...etcd.Op) etcd.Op {
	absent := []etcd.Cmp{etcd.Compare(etcd.CreateRevision(key), "=", 0)}
	put := etcd.OpPut(key, value, etcd.WithLease(etcd.LeaseID(lease)))
	return etcd.OpTxn(absent, append([]etcd.Op{put}, reads...), append([]etcd.Op{etcd.OpGet(key)}, reads...))
}

func (s *etcdSequence) step() {
	number, value, queue := s.IntN(len(s.leases)), pick(s.sequence, "", "a", "b", "\xff\x00", "base64:QQ=="), s.queue()
	lease, isQueue, prefix := s.leases[number], s.recipe != "key", s.name+"/"
	key := keyOf(func(side int) string {
		if isQueue {
			return prefix + fmt.Sprintf(s.idFormat, lease[side])
		}
		return s.name
	})
	place := slices.IndexFunc(queue, func(kv *mvccpb.KeyValue) bool { return string(kv.Key) == key(original) })
	first, variant := etcd.OpGet(prefix, etcd.WithFirstCreate()...), s.IntN(7)
	put := func(side int) etcd.Op {
		own, sameLease, sameValue := etcd.WithLease(etcd.LeaseID(lease[side])), etcd.WithIgnoreLease(), etcd.WithIgnoreValue()
		options := [][]etcd.OpOption{{own}, {own, etcd.WithPrevKV()}, {sameLease}, {own, sameValue}, {sameLease, sameValue}, {own, sameLease}, {own, sameValue}}
		if variant == 3 || variant == 4 {
			return etcd.OpPut(key(side), "", options[variant]...)
		}
		return etcd.OpPut(key(side), value, options[variant]...)
	}
	// The front refuses to change a waiter's key or to create one. From variant 2 on, a Put cannot create its key.
	refusesPut := place > 0 || place < 0 && variant < 2
	s.note("L%d, %s %s", number, s.recipe, s.name)
	switch choice := s.IntN(22); {
	// A second wait of one lease replaces the first, unless it repeats a campaign.
	case choice < 7 && place > 0 && (s.recipe == "mutex" || string(queue[place].Value) != value):
	case choice < 7 && s.recipe == "mutex":
		s.compare("create", false, func(side int) etcd.Op { return create(key(side), value, lease[side], first) })
	case choice < 7:
		s.compare("create", place == 0 && !isQueue && s.revoked[number], func(side int) etcd.Op { return create(key(side), value, lease[side]) })
	case choice < 10:
		s.compare("delete", false, func(side int) etcd.Op { return etcd.OpDelete(key(side), etcd.WithPrevKV()) })
	case choice < 12:
		s.compare("put", refusesPut, put)
	case choice == 12:
		options := pick(s.sequence, nil, []etcd.OpOption{etcd.WithCountOnly()}, []etcd.OpOption{etcd.WithSerializable()})
		s.compare("get", false, func(side int) etcd.Op { return etcd.OpGet(key(side), options...) })
	case choice == 13 && isQueue:
		s.compare("first key", false, func(int) etcd.Op { return first })
	case choice == 14 && isQueue && len(s.created) > 0:
		own := pick(s.sequence, s.created...)
		hasLeft := !slices.ContainsFunc(queue, func(kv *mvccpb.KeyValue) bool { return kv.CreateRevision == own[original] })
		s.ahead("key ahead", hasLeft, prefix, own)
	// The key of a waiting mutex equals nothing.
	case choice < 16 && (place <= 0 || s.recipe == "election"):
		s.guarded(key, value, lease, put, refusesPut || place == 0 && s.recipe == "election")
	case choice == 16:
		s.useLease(number)
	case choice == 17 && isQueue:
		s.strayCandidate(lease)
	case choice == 17:
		op := pick(s.sequence, etcd.OpPut(s.name, value), etcd.OpGet(s.name, etcd.WithPrefix()), etcd.OpDelete(s.name, etcd.WithPrefix()), create(s.name, value, 0))
		s.compare("use as a store", true, func(int) etcd.Op { return op })
	default:
		s.useWatches(key)
	}
}

// ahead compares only whether there is a key ahead, because the front shows one key for all of them.
func (s *etcdSequence) ahead(kind string, refusable bool, prefix string, own pair) {
	answers, ok := s.do(kind, refusable, func(side int) etcd.Op {
		return etcd.OpGet(prefix, append(etcd.WithLastCreate(), etcd.WithMaxCreateRev(own[side]-1))...)
	})
	s.expect(!ok || len(answers[front].kvs) == len(answers[original].kvs), kind, answers[front].text, answers[original].text)
}

// strayCandidate campaigns with a key outside the recipe, as ResumeElection does. It tries again while its revision is
// just below the leader's, since equal revisions are the danger.
func (s *etcdSequence) strayCandidate(lease pair) {
	prefix, middle := s.name+pick(s.sequence, "", "/"), pick(s.sequence, "worker-", "x")
	if prefix == s.name {
		middle = ""
	}
	key := func(side int) string { return fmt.Sprintf("%s%s%x", prefix, middle, lease[side]) }
	for range 8 {
		answers, ok := s.do("create a stray key", false, func(side int) etcd.Op { return create(key(side), "", lease[side]) })
		if !ok {
			return
		}
		own := pair{answers[front].revision, answers[original].revision}
		s.ahead("key ahead of a stray key", true, prefix, own)
		s.do("delete a stray key", false, func(side int) etcd.Op { return etcd.OpDelete(key(side)) })
		if !slices.ContainsFunc(s.created, func(other pair) bool { return own[front] < other[front] && other[front] < own[front]+32 }) {
			return
		}
	}
}

func (s *etcdSequence) guarded(key keyOf, value string, lease pair, put func(int) etcd.Op, refusable bool) {
	target, action, relation := s.IntN(5), s.IntN(3), pick(s.sequence, "=", "=", "!=", "<", ">")
	created, modified := pick(s.sequence, append(s.created, pair{})...), pick(s.sequence, append(s.modified, pair{})...)
	version := s.IntN(3)
	// Neither lease IDs nor tickets rise, and an election's version stays.
	if target == 4 || created[front] >= tickets {
		relation = "="
	}
	if s.recipe == "election" {
		version = 0
	}
	// In a queue, this would be a recipe other than the sequence's.
	if action == 0 && s.recipe != "key" && relation == "=" && []int64{created[front], modified[front], int64(version), 1, 1}[target] == 0 {
		return
	}
	s.note("target %d %s (%d, %d, %d, %q), action %d", target, relation, created[front], modified[front], version, value, action)
	s.compare("transaction", refusable || len(s.revoked) > 0, func(side int) etcd.Op {
		key := key(side)
		field := []func(string) etcd.Cmp{etcd.CreateRevision, etcd.ModRevision, etcd.Version, etcd.Value, etcd.LeaseValue}[target]
		operand := []any{created[side], modified[side], version, value, lease[side]}[target]
		get := []etcd.Op{etcd.OpGet(key)}
		then := [][]etcd.Op{{put(side), get[0]}, {etcd.OpDelete(key)}, get}[action]
		return etcd.OpTxn([]etcd.Cmp{etcd.Compare(field(key), relation, operand)}, then, get)
	})
}

func (s *etcdSequence) useLease(number int) {
	var texts [2]string
	kind := pick(s.sequence, "revoke", "revoke", "time to live", "keep-alive", "too long a lease")
	for side, connection := range pick(s.sequence, s.clients...) {
		switch client, id := pb.NewLeaseClient(connection), s.leases[number][side]; kind {
		case "revoke":
			_, err := client.LeaseRevoke(s.ctx, &pb.LeaseRevokeRequest{ID: id})
			texts[side], s.revoked[number] = fmt.Sprint(err), true
		case "time to live":
			response, err := client.LeaseTimeToLive(s.ctx, &pb.LeaseTimeToLiveRequest{ID: id, Keys: true})
			texts[side] = s.withoutIDs(side, fmt.Sprintf("%d %d %s %v", min(response.GetTTL(), 1), response.GetGrantedTTL(), response.GetKeys(), err))
		case "keep-alive":
			stream := must(client.LeaseKeepAlive(s.ctx))
			must(0, stream.Send(&pb.LeaseKeepAliveRequest{ID: id}))
			response, err := stream.Recv()
			texts[side] = fmt.Sprint(min(response.GetTTL(), 1), err)
		default:
			_, err := client.LeaseGrant(s.ctx, &pb.LeaseGrantRequest{TTL: 1 << 40})
			texts[side] = fmt.Sprint(err)
		}
	}
	s.note("%s", kind)
	s.counts[kind]++
	s.expect(texts[front] == texts[original], kind, texts[front], texts[original])
}
