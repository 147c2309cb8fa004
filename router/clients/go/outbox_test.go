package wardlock

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
)

func TestReadyCallsShareAMessageUpToItsLimits(t *testing.T) {
	for _, test := range []struct {
		calls, bytes int
		want         []int
	}{{64, 100, []int{64}}, {2001, 10, []int{1000, 1000, 1}}, {3, 2 << 20, []int{2, 1}}, {2, maxCallBytes, []int{1, 1}}} {
		object := []byte(`{"a":"` + strings.Repeat("x", test.bytes-8) + `"}`)
		var got []int
		for rest := slices.Repeat([]item{{id: 1 << 63, object: object}}, test.calls); len(rest) > 0; {
			var message []byte
			var calls []struct{ ID uint64 }
			message, rest = pack(nil, rest)
			if err := json.Unmarshal(message, &calls); err != nil || len(message) > maxMessageBytes {
				t.Fatalf("a message of %d bytes: %v", len(message), err)
			}
			got = append(got, len(calls))
		}
		if !slices.Equal(got, test.want) {
			t.Errorf("%d calls of %d bytes are packed as %v", test.calls, test.bytes, got)
		}
	}
}

// The outbox has no goroutine here, so only a sender can write.
func TestASenderWritesOnlyIfThatCannotBlock(t *testing.T) {
	call := func(id uint64, size int) item {
		return item{id: id, isCall: true, object: []byte(`{"a":1}`), attached: make([]byte, size)}
	}
	for _, test := range []struct {
		name     string
		answers  []answer // to the first call
		notice   int      // the size of what is written after the first call
		size     int      // of the second call
		isDirect bool
	}{
		{"all is answered", []answer{{ID: 1}}, 20, 100, true},
		{"only an older call is answered", []answer{{ID: 7}}, 20, 100, false},
		{"many notices are unread", []answer{{ID: 1}}, directBytes, 100, false},
		{"the call is large", []answer{{ID: 1}}, 20, directBytes, false},
		{"other callers have been woken", []answer{{ID: 1}, {ID: 7}}, 20, 100, false},
	} {
		messages := 0
		o := newOutbox(func([]byte) error { messages++; return nil }, func(err error) { t.Error(err) })
		o.send(call(1, 0), false)
		o.writeMessage([]item{{id: 2, object: []byte(strings.Repeat(" ", test.notice))}})
		o.noteAnswers(test.answers)
		o.send(call(3, test.size), false)
		if isDirect := messages == 3; isDirect != test.isDirect || messages+len(o.queue) != 3 {
			t.Errorf("%s: %d messages are written, and %d calls queue", test.name, messages, len(o.queue))
		}
	}
}
