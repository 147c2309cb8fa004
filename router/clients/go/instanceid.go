package wardlock

import (
	"slices"
	"sync"
)

// An instanceID is what a client's registrations of one service and id share.
type instanceID struct {
	key   key
	path  string
	turn  semaphore // orders their writes, so that the owner is the one that the cluster has
	users int       // guarded by the mutex of instanceIDs

	mu       sync.Mutex
	owner    *Registration
	sessions []*Session // those in which the cluster may have the instance from this client
}

// instanceIDs has the ids that a client's registrations use, by path.
type instanceIDs struct {
	mu     sync.Mutex
	ids    map[string]*instanceID
	tokens map[string]*future[string] // the recent watch tokens, by service
}

// use returns the state of an id, which the caller must pass to leave.
func (all *instanceIDs) use(service, instance string) *instanceID {
	all.mu.Lock()
	defer all.mu.Unlock()
	path := instancePath(service, instance)
	id := all.ids[path]
	if id == nil {
		id = &instanceID{key: key{KindService, service + "/" + instance}, path: path, turn: make(semaphore, 1)}
		all.ids[path] = id
	}
	id.users++
	return id
}

// leave forgets a registration whose instance is removed.
func (all *instanceIDs) leave(id *instanceID, r *Registration) {
	all.mu.Lock()
	if id.users--; id.users == 0 {
		delete(all.ids, id.path)
	}
	all.mu.Unlock()

	id.mu.Lock()
	defer id.mu.Unlock()
	if id.owner == r {
		id.owner = nil
	} else if id.owner != nil {
		// A Register that has failed may still have replaced the owner's instance, and has now removed it.
		id.owner.markStale()
	}
}

// take records that the cluster has the instance in this session. Unless the registration has ended meanwhile, it becomes
// the owner, and take returns the one that it has replaced, if any.
func (id *instanceID) take(r *Registration, s *Session) (earlier *Registration) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if id.sessions = []*Session{s}; id.owner != r && r.ctx.Err() == nil {
		earlier, id.owner = id.owner, r
	}
	return earlier
}

func (id *instanceID) addSession(s *Session) {
	id.mu.Lock()
	defer id.mu.Unlock()
	if !slices.Contains(id.sessions, s) {
		id.sessions = append(id.sessions, s)
	}
}

func (id *instanceID) hasSession(sessionID string) bool {
	id.mu.Lock()
	defer id.mu.Unlock()
	return slices.ContainsFunc(id.sessions, func(s *Session) bool { return s.id == sessionID })
}

func (id *instanceID) lostSessions() []*Session {
	id.mu.Lock()
	defer id.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(id.sessions), func(s *Session) bool { return s.ctx.Err() == nil })
}
