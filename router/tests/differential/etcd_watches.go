package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	etcd "go.etcd.io/etcd/client/v3"
)

// How long the front gets to send an event that it should not.
const settle = 100 * time.Millisecond

// A watch has the ID of its index plus one.
type watch struct {
	key      keyOf
	isPrefix bool
	// Whether its start comes from another name, or from a key that may have left a queue without a trace.
	mayBeCompacted bool
	// The revision from which it resumes.
	next    pair
	events  [2][]*mvccpb.Event
	isEnded bool
}

type watchStream struct {
	pb.Watch_WatchClient
	responses chan *pb.WatchResponse
	close     context.CancelFunc
}

var progress = &pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}

// connect opens a stream unless there is one, and resumes the watches on it.
func (s *etcdSequence) connect(side int) *watchStream {
	if s.streams[side] == nil {
		ctx, cancel := context.WithCancel(s.ctx)
		stream := &watchStream{must(pb.NewWatchClient(pick(s.sequence, s.clients...)[side]).Watch(ctx)), make(chan *pb.WatchResponse, 512), cancel}
		go func() {
			defer close(stream.responses)
			for response, err := stream.Recv(); err == nil; response, err = stream.Recv() {
				stream.responses <- response
			}
		}()
		s.streams[side] = stream
		for n, w := range s.watches {
			if !w.isEnded {
				s.open(side, n)
			}
		}
	}
	return s.streams[side]
}

func (s *etcdSequence) open(side, n int) {
	w := s.watches[n]
	request := &pb.WatchCreateRequest{Key: []byte(w.key(side)), StartRevision: w.next[side], WatchId: int64(n + 1), PrevKv: true}
	if w.isPrefix {
		request.RangeEnd = []byte(etcd.GetPrefixRangeEnd(w.key(side)))
	}
	response := s.ask(side, &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: request}})
	if response.Canceled {
		s.expect(w.isPrefix && w.next[side] == 0, "refused watch", response.CancelReason, "created")
		w.isEnded = true
	} else if w.next[side] == 0 {
		w.next[side] = response.Header.Revision + 1
	}
}

// ask returns the response to a request that creates a watch.
func (s *etcdSequence) ask(side int, request *pb.WatchRequest) *pb.WatchResponse {
	s.streams[side].Send(request)
	for {
		response := s.receive(side, patience)
		s.expect(response != nil, "unanswered watch", nil, "created")
		if response.Created {
			return response
		}
	}
}

// receive takes the next response, or returns nil after the timeout.
func (s *etcdSequence) receive(side int, timeout time.Duration) *pb.WatchResponse {
	select {
	case <-time.After(timeout):
		return nil
	case response, isOpen := <-s.streams[side].responses:
		s.expect(isOpen, "end of the watch stream", "ended", "open")
		if response.WatchId <= 0 {
			return response
		}
		w := s.watches[response.WatchId-1]
		if response.CompactRevision > 0 {
			s.expect(w.mayBeCompacted, "compacted watch", response, "events")
			s.counts["watch, compacted"]++
			w.isEnded = true
		}
		start := w.next[side]
		for _, event := range response.Events {
			if side == original && event.PrevKv == nil && event.Kv.Version != 1 {
				// etcd starts a watch before it records that previous values are wanted, so the first events can lack them.
				before := &pb.RangeRequest{Key: event.Kv.Key, Revision: event.Kv.ModRevision - 1}
				event.PrevKv = must(pb.NewKVClient(s.clients[0][original]).Range(s.ctx, before)).Kvs[0]
			}
			isProclamation := s.recipe == "election" && event.Type == mvccpb.Event_PUT
			s.expect(event.Kv.ModRevision >= start || isProclamation, "event before the start of its watch", event, start)
			w.events[side], w.next[side] = append(w.events[side], event), event.Kv.ModRevision+1
		}
		return response
	}
}

func (s *etcdSequence) useWatches(key keyOf) {
	stream := s.connect(front)
	s.connect(original)
	switch choice := s.IntN(10); {
	case choice == 0:
		s.note("progress")
		stream.Send(progress)
	case choice == 1:
		id := s.IntN(len(s.watches) + 1)
		s.note("cancel watch %d", id+1)
		stream.Send(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: int64(id + 1)}}})
		if id < len(s.watches) {
			s.watches[id].isEnded = true
		}
	case choice < 4:
		for range s.IntN(4) {
			s.receive(front, time.Millisecond)
		}
		s.note("disconnect")
		stream.close()
		s.streams[front] = nil
	default:
		w := &watch{key: key, next: pick(s.sequence, append(s.starts, pair{})...), isPrefix: choice < 6, mayBeCompacted: s.recipe != "key"}
		if w.isPrefix && s.recipe != "key" {
			w.key = func(int) string { return s.name + "/" }
		} else if choice == 6 {
			w.key, w.mayBeCompacted = func(int) string { return "never " + s.name }, true
		}
		s.watches = append(s.watches, w)
		s.note("watch %d: %s, prefix %v, from %d", len(s.watches), s.withoutIDs(front, w.key(front)), w.isPrefix, w.next[front])
		s.open(front, len(s.watches)-1)
		s.open(original, len(s.watches)-1)
	}
}

func (s *etcdSequence) compareWatches() {
	if len(s.watches) == 0 {
		return
	}
	s.connect(front)
	// etcd answers a request for progress only when all watches have had their events, and none starts in the future.
	must(pb.NewKVClient(s.clients[0][original]).Put(s.ctx, &pb.PutRequest{Key: []byte("~")}))
	for response := (*pb.WatchResponse)(nil); response.GetWatchId() != -1; response = s.receive(original, settle) {
		s.streams[original].Send(progress)
	}
	for s.receive(front, settle) != nil {
	}
	for n, w := range s.watches {
		s.note("events of watch %d", n+1)
		possible := s.events(original, w, func(*mvccpb.Event) bool { return true })
		needed := s.events(original, w, func(event *mvccpb.Event) bool { return s.recipe == "key" || s.holders[event.PrevKv.CreateRevision] })
		sent := func() []string { return s.events(front, w, func(*mvccpb.Event) bool { return true }) }
		for !w.isEnded && !isWithin(needed, sent()) {
			s.expect(s.receive(front, patience/2) != nil, "missing event", sent(), needed)
		}
		s.expect(isWithin(sent(), possible), "invented event", sent(), possible)
		s.counts["watch"]++
		s.counts["event"] += len(sent())
	}
}

// events leaves out the PUTs in a queue, where waiters and proclamations have no history.
func (s *etcdSequence) events(side int, w *watch, keep func(*mvccpb.Event) bool) (texts []string) {
	for _, event := range w.events[side] {
		text := fmt.Sprint(event.Type, s.show(side, event.Kv))
		if s.recipe == "key" && event.PrevKv != nil {
			text += s.show(side, event.PrevKv)
		}
		if (s.recipe == "key" || event.Type == mvccpb.Event_DELETE) && keep(event) {
			texts = append(texts, text)
		}
	}
	return texts
}

// isWithin reports whether some is a subsequence of all.
func isWithin(some, all []string) bool {
	for _, one := range some {
		at := slices.Index(all, one)
		if at < 0 {
			return false
		}
		all = all[at+1:]
	}
	return true
}
