// Package wardlock is the Go client of Wardlock, a distributed lock service with leader election, configuration and
// service discovery.
//
// Create one [Client] for each process with [Dial], and share it. It sends all calls over one WebSocket to a gateway,
// keeps its sessions alive, and moves to another gateway without losing locks, places in queues or events.
//
// # Guards
//
// A [Lock], [LockSet], [Leadership] or [Registration] is a guard: it stands for something that the cluster takes away
// if the process stops responding. The context that you pass to acquire a guard does not limit how long you hold it.
// The guard has a context of its own, which is cancelled when the guard is lost, so do the guarded work under that one.
// No notification can stop a write that is already on its way, so also send the fencing token with each write.
//
// A lost lock is never acquired again for you. A [Registration] excludes nobody, so it comes back after an outage.
//
// [Client.Do] runs a function under a lock, and [Client.Lead] runs one whenever the process leads an election.
//
// A guard belongs to no goroutine, and locks are not reentrant: two goroutines of one process exclude each other as
// two processes do. A call that asks for a lock with the context of that very lock fails with [ErrAlreadyHeld].
//
// # Errors
//
// An error from a call is an [*Error] with a [Code]. Test for a code with [errors.Is]:
//
//	if errors.Is(err, wardlock.ErrHeld) { ... }
//
// The client retries calls by itself, in a way that applies each change at most once. It gives up with
// [ErrUnavailable] after five seconds without service. Once a change may have been applied, it goes on until the
// context ends, and then reports [ErrOutcomeUnknown].
//
// Comments in the source cite the nine rules that all of Wardlock's clients follow. They are in
// router/clients/RULES.md.
package wardlock
