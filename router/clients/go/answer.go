package wardlock

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"sync"
	"time"
)

// An answer is an element of a message from the gateway.
type answer struct {
	ID           uint64          `json:"id"`
	Status       int             `json:"status"`
	Body         json.RawMessage `json:"body"`
	More         bool            `json:"more"`
	Move         bool            `json:"move"` // the gateway asks the client to move, and answers no call
	RetryAfterMs int64           `json:"retryAfterMs"`
	Attached     uint32          `json:"attached"`

	attached []byte
	rest     *stream // the further answers, if this is the first of several
}

func (a answer) isSuccess() bool { return a.Status < 300 }

// A decoder is a result that decodes itself. One with lists makes room first, because growing them takes half of the time.
type decoder interface{ decode(body []byte) error }

// decode decodes the body into result, and gives it the attached bytes if it has an [attachment].
func (a answer) decode(result any) error {
	if receiver, ok := result.(interface{ receive([]byte) }); ok {
		receiver.receive(a.attached)
	}
	if d, ok := result.(decoder); ok {
		return d.decode(a.Body)
	}
	return unmarshal(a.Body, result)
}

// roomForObjects returns an empty list that can take the objects in a body, up to a limit.
func roomForObjects[T any](body []byte, limit int) []T {
	_, members, _ := bytes.Cut(body, []byte("{"))
	return make([]T, 0, min(bytes.Count(members, []byte("{")), limit))
}

func (a answer) size() int { return len(a.Body) + len(a.attached) }

// pause returns the time to wait before a retry.
func (a answer) pause() time.Duration {
	return max(backoff(), time.Duration(a.RetryAfterMs)*time.Millisecond)
}

// An inbox has the memory for reading a message. An idle socket has none, so it does not keep that of a large message.
type inbox struct {
	text    bytes.Buffer
	answers []answer
}

var inboxes = sync.Pool{New: func() any { return new(inbox) }}

func (in *inbox) recycle() {
	clear(in.answers) // the callers own the bodies now, and the next message would overwrite them
	in.text.Reset()
	inboxes.Put(in)
}

// read reads the answers of a message. Attached bytes go straight to their answers.
func (in *inbox) read(message *bufio.Reader) error {
	end := bufio.ErrBufferFull
	for end == bufio.ErrBufferFull {
		var piece []byte
		piece, end = message.ReadSlice(0)
		in.text.Write(bytes.TrimSuffix(piece, []byte{0}))
	}
	if end != nil && end != io.EOF {
		return end
	}
	if err := decodeAnswers(in.text.Bytes(), &in.answers); err != nil {
		return fmt.Errorf("malformed message from the gateway: %w", err)
	}
	if end == io.EOF {
		return nil
	}
	for i, a := range in.answers {
		if a.Attached > maxAnswerBytes {
			return fmt.Errorf("malformed message from the gateway: %d attached bytes", a.Attached)
		}
		in.answers[i].attached = make([]byte, a.Attached)
		if _, err := io.ReadFull(message, in.answers[i].attached); err != nil {
			return err
		}
	}
	// The WebSocket library hands out the next message only when this one is read to its end.
	_, err := message.WriteTo(io.Discard)
	return err
}

// decodeAnswers decodes the JSON of a message, and reuses the memory of into.
func decodeAnswers(message []byte, into *[]answer) error {
	if unmarshal(message, into) == nil {
		return nil
	}
	clear((*into)[:cap(*into)])
	// [Client.Call] can read a value without the exact form, and that can be nested more deeply than Unmarshal allows.
	// This must fail only its own call.
	outline, bodies := cutBodies(message)
	if err := unmarshal(outline, into); err != nil {
		return err
	}
	for i, a := range *into {
		(*into)[i].Body = bodies[string(a.Body)]
	}
	return nil
}

// cutBodies replaces each object or array in an answer with a number, and returns them by these numbers.
// It counts the brackets itself, because even [json.Decoder.Token] limits the depth.
func cutBodies(message []byte) (outline []byte, bodies map[string][]byte) {
	const bodyDepth = 3
	bodies = map[string][]byte{}
	depth, start := 0, 0
	for i := 0; i < len(message); i++ {
		switch message[i] {
		case '"':
			i = closingQuote(message, i)
		case '{', '[':
			depth++
			if depth == bodyDepth {
				outline = append(outline, message[start:i]...)
				start = i
			}
		case '}', ']':
			if depth == bodyDepth {
				number := strconv.Itoa(start)
				bodies[number] = bytes.Clone(message[start : i+1])
				outline = append(outline, number...)
				start = i + 1
			}
			depth--
		}
	}
	return append(outline, message[start:]...), bodies
}

// closingQuote returns the index of the quote that ends a string, or the length of the message if there is none.
func closingQuote(message []byte, opening int) int {
	for i := opening + 1; i < len(message); i++ {
		switch message[i] {
		case '\\':
			i++
		case '"':
			return i
		}
	}
	return len(message)
}
