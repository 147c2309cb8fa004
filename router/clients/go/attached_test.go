package wardlock

import (
	"bufio"
	"strings"
	"testing"
)

func TestEachAnswerGetsItsOwnAttachedBytes(t *testing.T) {
	padding := strings.Repeat(" ", 100)
	message := `[{"id":1,"attached":2},` + padding + `{"id":2},{"id":3,"attached":3}]` + "\x00a\x00bcd"
	var in inbox
	if err := in.read(bufio.NewReaderSize(strings.NewReader(message), 16)); err != nil {
		t.Fatal(err)
	}
	for i, want := range []string{"a\x00", "", "bcd"} {
		if got := string(in.answers[i].attached); got != want {
			t.Errorf("answer %d has %q, want %q", i, got, want)
		}
	}
	cut := bufio.NewReader(strings.NewReader(message[:len(message)-1]))
	if new(inbox).read(cut) == nil {
		t.Error("a message that lacks a byte was accepted")
	}
}

func TestAValueSharesNoMemoryWithOthersAndLiesWithinItsAnswer(t *testing.T) {
	from := attachment{[]byte("abcd")}
	value, err := from.take(span{1, 2})
	if clear(from.attached); err != nil || string(value) != "bc" {
		t.Errorf("got %q and %v", value, err)
	}
	for _, outside := range []span{{3, 2}, {-1, 1}, {5, 0}, {0, -1}} {
		if _, err := from.take(outside); err == nil {
			t.Errorf("%v was accepted", outside)
		}
	}
}
