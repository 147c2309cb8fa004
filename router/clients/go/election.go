package wardlock

import (
	"context"
	"net/url"
	"time"
)

// A Leadership is a won election. Its methods are safe for concurrent use.
type Leadership struct{ guard }

// Campaign enters an election under the given candidate id, and waits as [Client.Lock] does until it has won. It takes
// the options [WithPriority], [WithMetadata] and [WithSession].
func (c *Client) Campaign(ctx context.Context, election, candidate string, options ...Option) (*Leadership, error) {
	if err := c.admit(ctx, election, true); err != nil {
		return nil, err
	}
	a := &acquisition{
		keys:        []key{{KindElection, election}},
		path:        "/leader/election/" + url.PathEscape(election),
		releasePath: electionPath(election) + "/resign",
		body:        callBody{CandidateID: candidate},
		waits:       true,
	}
	l := new(Leadership)
	if err := c.acquire(ctx, &l.guard, a, options); err != nil {
		return nil, err
	}
	return l, nil
}

func electionPath(name string) string {
	if name == "election" {
		return "/leader/%65lection" // unescaped, it is the path of a campaign
	}
	return "/leader/" + url.PathEscape(name)
}

// Token returns the fencing token, which is higher than that of every earlier leader.
func (l *Leadership) Token() uint64 { return l.grant(0).Token }

// Proclaim replaces the leader's id, for example with its address, without a new election.
func (l *Leadership) Proclaim(ctx context.Context, id string) error {
	return l.change(ctx, func() error {
		held := l.grant(0)
		body := callBody{LockID: held.ID, Value: id, sequence: l.session.begin()}
		defer l.session.finish(body.sequence)
		return l.session.do(ctx, l.ctx, post(electionPath(held.Name)+"/proclaim", &body), nil)
	})
}

// Resign ends the leadership, as [Lock.Unlock] releases a lock.
func (l *Leadership) Resign() error { return l.releaseInTime() }

// A Leader is the winner of an election.
type Leader struct {
	// ID is the candidate id, or the latest proclamation.
	ID        string    `json:"leaderId"`
	Token     uint64    `json:"fencingToken"`
	ElectedAt time.Time `json:"electedAt"`
}

// Leader returns the current leader, or [ErrNoLeader]. To follow an election, use [Client.Watch].
func (c *Client) Leader(ctx context.Context, election string) (Leader, error) {
	var leader Leader
	err := c.get(ctx, electionPath(election), &leader)
	return leader, err
}
