package wardlock

import (
	"context"
	"runtime"
	"slices"
	"strconv"
	"sync"
)

// directBytes fits into the send buffer of any connection, so that writing it to an idle one never blocks.
const directBytes = 16 << 10

// An item is a call or a notice, as a JSON object that still lacks its id, with its attached bytes.
type item struct {
	id       uint64
	isCall   bool // the gateway answers it
	object   []byte
	attached []byte
}

func (it item) size() int { return len(it.object) + len(it.attached) }

// An outbox writes the items of a socket, and never makes their senders wait for the gateway. Its goroutine puts all items
// that are ready into one message. A lone caller writes its call itself, which saves waking another thread.
type outbox struct {
	write   func(message []byte) error
	onError func(error)
	wake    chan struct{}
	writing sync.Mutex // held from taking items until they are written

	mu            sync.Mutex
	queue, urgent []item
	// The answer to the last call that was written proves that the gateway has read all up to that call's message.
	lastCall  uint64 // zero once it is answered
	bytesPast int    // the size of the messages after that one
	isCrowded bool   // the last message had several answers, so more calls are about to come
}

func newOutbox(write func(message []byte) error, onError func(error)) *outbox {
	return &outbox{write: write, onError: onError, wake: make(chan struct{}, 1)}
}

// send adds a call. Urgent ones pass the others.
func (o *outbox) send(it item, isUrgent bool) {
	o.mu.Lock()
	isIdle := o.lastCall == 0 && !o.isCrowded && len(o.queue)+len(o.urgent) == 0
	if isIdle && o.bytesPast+it.size() <= directBytes && o.writing.TryLock() {
		o.mu.Unlock()
		defer o.writing.Unlock()
		o.writeMessage([]item{it})
		return
	}
	if isUrgent {
		o.urgent = append(o.urgent, it)
	} else {
		o.queue = append(o.queue, it)
	}
	o.mu.Unlock()
	signal(o.wake)
}

// enqueue adds a notice. It makes no system call, so its caller may hold a mutex.
func (o *outbox) enqueue(it item) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.queue = append(o.queue, it)
	signal(o.wake)
}

// noteAnswers takes the answers of a message before their callers get them.
func (o *outbox) noteAnswers(answers []answer) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.isCrowded = len(answers) > 1
	if slices.ContainsFunc(answers, func(a answer) bool { return a.ID == o.lastCall }) {
		o.lastCall = 0
	}
}

// run writes the queued items until ctx ends.
func (o *outbox) run(ctx context.Context) {
	var items []item
	for {
		select {
		case <-o.wake:
		case <-ctx.Done():
			return
		}
		// One message of answers wakes many callers. Yielding lets them add their next calls to this message,
		// without the delay of a timer. In a busy process it takes too long for a keep-alive.
		if !o.hasUrgent() {
			runtime.Gosched()
		}
		o.writing.Lock()
		o.mu.Lock()
		items, o.queue = o.queue, items[:0]
		o.mu.Unlock()
		for rest := o.urgentBefore(items); len(rest) > 0; {
			rest = o.urgentBefore(o.writeMessage(rest))
		}
		o.writing.Unlock()
		clear(items)
	}
}

func (o *outbox) hasUrgent() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.urgent) > 0
}

// urgentBefore takes the urgent items from their queue, and returns them followed by the others.
func (o *outbox) urgentBefore(others []item) []item {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.urgent) > 0 {
		others, o.urgent = slices.Concat(o.urgent, others), nil
	}
	return others
}

// messageBuffers spare a large value its own allocation, without tying that memory to an idle socket.
var messageBuffers = sync.Pool{New: func() any { return new([]byte) }}

// writeMessage writes as many items as fit into one message, and returns the others.
func (o *outbox) writeMessage(items []item) (rest []item) {
	message := messageBuffers.Get().(*[]byte)
	defer messageBuffers.Put(message)
	*message, rest = pack((*message)[:0], items)
	o.mu.Lock()
	o.bytesPast += len(*message)
	for _, it := range items[:len(items)-len(rest)] {
		if it.isCall {
			o.lastCall, o.bytesPast = it.id, 0
		}
	}
	o.mu.Unlock()
	if err := o.write(*message); err != nil {
		o.onError(err)
		return nil
	}
	return rest
}

// pack appends a message of as many items as fit into one, and returns the others.
func pack(buffer []byte, items []item) (message []byte, rest []item) {
	count, size := 0, 0
	for _, it := range items[:min(len(items), maxCalls)] {
		grown := size + it.size() + len(`,"id":18446744073709551615,`)
		if count > 0 && grown+1 >= maxMessageBytes {
			break
		}
		count, size = count+1, grown
	}
	message = append(slices.Grow(buffer, size+2), '[')
	for _, it := range items[:count] {
		message = strconv.AppendUint(append(message, `{"id":`...), it.id, 10)
		message = append(append(append(message, ','), it.object[1:]...), ',')
	}
	message[len(message)-1] = ']'
	if slices.ContainsFunc(items[:count], func(it item) bool { return len(it.attached) > 0 }) {
		message = append(message, 0)
		for _, it := range items[:count] {
			message = append(message, it.attached...)
		}
	}
	return message, items[count:]
}
