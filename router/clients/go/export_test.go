package wardlock

// WaitersOf returns the number of acquires that wait in the process for a name of an explicit session.
func WaitersOf(s *Session) int {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	return len(s.pool.waiting)
}
