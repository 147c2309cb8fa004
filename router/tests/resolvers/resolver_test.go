package resolvers

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// A program is a kind of resolver.
type program struct {
	name string
	// command is followed by the name of the configuration file.
	command string
	// recipe is a word that only this program's block in the manual has.
	recipe string
	// settings make it listen on the address in place of %[1]s, and ask no server but ours.
	settings string
}

const unboundSettings = `
server:
    interface: %[1]s
    outgoing-interface: %[1]s
    local-zone: "." refuse
    local-zone: "wardlock." transparent
    do-ip6: no
    outgoing-range: 64
    username: ""
    chroot: ""
    pidfile: ""
    use-syslog: no
    verbosity: 0
`

var (
	unbound = program{"unbound", "unbound -d -c", "stub-zone:", unboundSettings}
	// strictUnbound asks label by label, and in random case.
	strictUnbound = program{"strict-unbound", "unbound -d -c", "stub-zone:",
		unboundSettings + "    qname-minimisation-strict: yes\n    use-caps-for-id: yes\n"}
	dnsmasq = program{"dnsmasq", "dnsmasq --keep-in-foreground -C", "server=/",
		"listen-address=%[1]s\nbind-interfaces\nno-resolv\nno-hosts\npid-file=\nlog-facility=/dev/null\n"}
)

// started counts the resolvers, each of which has a loopback address of its own.
var started int

// start runs the resolver until the test ends, and returns a client of it.
func (p program) start(t *testing.T) *net.Resolver {
	t.Helper()
	started++
	ip := fmt.Sprintf("127.1.%d.%d", started/250, 1+started%250)
	file := filepath.Join(t.TempDir(), "conf")
	if err := os.WriteFile(file, fmt.Appendf(p.manualsRecipe(t), p.settings, ip), 0o644); err != nil {
		t.Fatal(err)
	}
	words := append(strings.Fields(p.command), file)
	process := exec.CommandContext(t.Context(), words[0], words[1:]...)
	process.Stderr = os.Stderr
	if err := process.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = process.Wait() })

	address := net.JoinHostPort(ip, "53")
	for deadline := time.Now().Add(30 * time.Second); ; time.Sleep(10 * time.Millisecond) {
		connection, err := net.Dial("tcp", address)
		if err == nil {
			connection.Close()
			return clientOf(address)
		}
		if time.Now().After(deadline) {
			t.Fatalf("%s did not start: %v", p.name, err)
		}
	}
}

func (p program) manualsRecipe(t *testing.T) []byte {
	t.Helper()
	manual, err := os.ReadFile("router/DATA.md")
	if err != nil {
		t.Fatal(err)
	}
	block := regexp.MustCompile("```text\n([^`]*" + p.recipe + "[^`]*)```").FindSubmatch(manual)
	if block == nil {
		t.Fatalf("the manual has no recipe for %s", p.name)
	}
	return block[1]
}

// clientOf returns Go's resolver with one server.
func clientOf(server string) *net.Resolver {
	dial := func(ctx context.Context, network, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, server)
	}
	return &net.Resolver{PreferGo: true, StrictErrors: true, Dial: dial}
}

// throughEach runs a check directly, and then through each kind of resolver.
func throughEach(t *testing.T, check func(*testing.T, *net.Resolver)) {
	// An answer may be half a second old.
	time.Sleep(500 * time.Millisecond)
	t.Run("directly", func(t *testing.T) { check(t, clientOf(dnsAddress)) })
	for _, each := range []program{unbound, strictUnbound, dnsmasq} {
		t.Run(each.name, func(t *testing.T) { check(t, each.start(t)) })
	}
}
