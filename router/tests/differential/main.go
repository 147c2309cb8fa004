// Command differential compares a front of Wardlock with the original server.
//
// Each call goes to the front first. If that refuses it in a documented way, the original does not get it, so the later
// answers show whether the refusal has changed anything. Sequences use keys of their own, and run concurrently.
package main

import (
	"flag"
	"fmt"
	"log"
	"maps"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// The indexes of the two servers.
const front, original = 0, 1

// A sequence is the state that the calls of one seed share.
type sequence struct {
	*rand.Rand
	seed   int64
	trace  []string
	counts map[string]int
}

// A difference ends its sequence, as a panic. It names the kind of call.
type difference string

func (s *sequence) note(format string, args ...any) {
	s.trace = append(s.trace, fmt.Sprintf(format, args...))
}

func (s *sequence) expect(holds bool, kind string, ours, theirs any) {
	if !holds {
		s.note("Wardlock: %v\n    original: %v", ours, theirs)
		panic(difference(kind))
	}
}

func pick[T any](s *sequence, among ...T) T { return among[s.IntN(len(among))] }

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

// freeAddresses keeps all listeners open until the end, so that the ports differ.
func freeAddresses() (addresses [3]string) {
	for n := range addresses {
		listener := must(net.Listen("tcp", "127.0.0.1:0"))
		defer listener.Close()
		addresses[n] = listener.Addr().String()
	}
	return addresses
}

// start runs a server until stop is called or this program ends.
func start(address, dir string, words ...string) (stop func()) {
	server := exec.Command(words[0], words[1:]...)
	server.Dir, server.SysProcAttr = dir, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	server.Stderr = must(os.CreateTemp(dir, "*.log"))
	must(0, server.Start())
	for range 600 {
		if connection, err := net.Dial("tcp", address); err == nil {
			connection.Close()
			return func() { server.Process.Kill(); server.Wait() }
		}
		time.Sleep(100 * time.Millisecond)
	}
	log.Fatalf("%s does not listen; its log is in %s", words[0], dir)
	return nil
}

func main() {
	wardlock := flag.String("wardlock", "wardlock", "the binary")
	count := flag.Int64("sequences", 300, "number of sequences")
	seed := flag.Int64("seed", 1, "seed of the first one")
	workers := flag.Int("workers", 128, "number of concurrent sequences")
	flag.Parse()
	name, free, dir := flag.Arg(0), freeAddresses(), must(os.MkdirTemp("", "wardlock-differential-"))
	addresses := [2]string(free[:])
	connect, command := connectRedis, []string{"redis-server", "--save", "", "--bind", "127.0.0.1", "--port", strings.Split(free[1], ":")[1]}
	if name == "etcd" {
		connect, command = connectEtcd, []string{"etcd", "--unsafe-no-fsync", "--log-level=error", "--listen-peer-urls=http://" + free[2],
			"--listen-client-urls=http://" + free[1], "--advertise-client-urls=http://" + free[1]}
	}
	stopOriginal := start(addresses[original], dir, command...)
	stopFront := start(addresses[front], dir, *wardlock, "dev", "--nodes=1", "--shards=3", "--data-dir=wardlock",
		"--listen-http=127.0.0.1:0", "--"+name+"-listen="+addresses[front])
	counts, failures := runAll(connect(addresses), *seed, *count, *workers)
	stopFront()
	stopOriginal()
	os.RemoveAll(dir)
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		fmt.Printf("%9d %s\n", counts[kind], kind)
	}
	fmt.Printf("%s: %d sequences from seed %d, %d with a difference\n", name, *count, *seed, failures)
	os.Exit(min(failures, 1))
}

// runAll prints the first sequence with each kind of difference.
func runAll(run func(*sequence), first, count int64, workers int) (counts map[string]int, failures int) {
	counts = map[string]int{}
	var begun atomic.Int64
	var mutex sync.Mutex
	one := func(s *sequence) {
		defer func() {
			mutex.Lock()
			defer mutex.Unlock()
			for kind, count := range s.counts {
				counts[kind] += count
			}
			if cause := recover(); cause != nil {
				kind := fmt.Sprint("DIFFERENT: ", cause)
				if counts[kind] == 0 {
					fmt.Printf("seed %d, %s\n    %s\n", s.seed, kind, strings.Join(s.trace, "\n    "))
				}
				counts[kind]++
				failures++
			}
		}()
		run(s)
	}
	var group sync.WaitGroup
	for range workers {
		group.Go(func() {
			for n := begun.Add(1); n <= count; n = begun.Add(1) {
				if n%10000 == 0 {
					log.Printf("%d sequences", n)
				}
				seed := first + n - 1
				one(&sequence{Rand: rand.New(rand.NewPCG(uint64(seed), 0)), seed: seed, counts: map[string]int{}})
			}
		})
	}
	group.Wait()
	return counts, failures
}
