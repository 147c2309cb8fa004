package resolvers

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

const (
	api        = "http://127.0.0.1:7400/api/v1"
	dnsAddress = "127.0.0.1:7453"
	// largeService is the number of instances that must fit into one answer.
	largeService = 1_500
)

var (
	binary  = flag.String("wardlock", "", "the binary under test")
	session string
)

func TestMain(m *testing.M) {
	flag.Parse()
	if os.Getpid() != 1 {
		log.Fatal("these tests replace files in /etc, so start them with ./run, which gives them their own namespaces")
	}
	if err := errors.Join(isolate(), startCluster()); err != nil {
		log.Fatal(err)
	}
	m.Run()
}

// addressOf returns the IP address of an instance or a host.
func addressOf(number int) string { return fmt.Sprintf("10.0.%d.%d", number/250, 1+number%250) }

// hostOf returns a host name that the server's machine resolves to addressOf(number).
func hostOf(number int) string { return fmt.Sprintf("h%d.example.net", number) }

// isolate gives the namespace its loopback interface, its host names, and a scratch directory for the cluster.
func isolate() error {
	const scratch = "/run"
	if err := syscall.Mount("tmpfs", scratch, "tmpfs", 0, ""); err != nil {
		return err
	}
	var hosts strings.Builder
	for number := range largeService {
		fmt.Fprintln(&hosts, addressOf(number), hostOf(number))
	}
	for name, text := range map[string]string{"hosts": hosts.String(), "resolv.conf": "nameserver 127.0.0.1\n"} {
		file := filepath.Join(scratch, name)
		if err := os.WriteFile(file, []byte(text), 0o644); err != nil {
			return err
		}
		if err := syscall.Mount(file, filepath.Join("/etc", name), "", syscall.MS_BIND, ""); err != nil {
			return err
		}
	}
	return errors.Join(os.Setenv("TMPDIR", scratch), exec.Command("ip", "link", "set", "lo", "up").Run())
}

// startCluster starts a cluster that ends with the namespace, and opens the session of all instances.
func startCluster() error {
	dev := exec.Command(*binary, "dev", "-o", "json", "--insecure", "--listen-http", "127.0.0.1:7400",
		"--dns-listen", "0.0.0.0:7453")
	dev.Stderr = os.Stderr
	output, err := dev.StdoutPipe()
	if err != nil {
		return err
	}
	if err := dev.Start(); err != nil {
		return err
	}
	if _, err := bufio.NewReader(output).ReadString('\n'); err != nil {
		return fmt.Errorf("wardlock dev did not get ready: %w", err)
	}
	answer, err := call(http.MethodPost, "/sessions", map[string]any{"clientId": "resolvers", "ttl": 600})
	if err != nil {
		return err
	}
	var opened struct{ SessionID string }
	err = json.Unmarshal(answer, &opened)
	session = opened.SessionID
	return err
}

func call(method, path string, body map[string]any) ([]byte, error) {
	encoded, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	request, err := http.NewRequest(method, api+path, bytes.NewReader(encoded))
	if err != nil {
		return nil, err
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	answer, err := io.ReadAll(response.Body)
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s %s: %s", method, path, answer)
	}
	return answer, err
}

type instance struct {
	id, address string
	port        int
	isSpare     bool
}

// fleet returns instances whose ports count from 1.
func fleet(count int, address func(int) string) []instance {
	instances := make([]instance, count)
	for number := range instances {
		instances[number] = instance{id: fmt.Sprint("instance-", number), address: address(number), port: 1 + number}
	}
	return instances
}

func register(t *testing.T, service string, instances ...instance) {
	t.Helper()
	var running sync.WaitGroup
	inFlight := make(chan struct{}, 32)
	for _, each := range instances {
		inFlight <- struct{}{}
		running.Go(func() {
			defer func() { <-inFlight }()
			body := map[string]any{"address": each.address, "port": each.port, "sessionId": session}
			if each.isSpare {
				body["weight"] = 0
			}
			path := "/services/" + url.PathEscape(service) + "/instances/" + url.PathEscape(each.id)
			if _, err := call(http.MethodPut, path, body); err != nil {
				t.Error(err)
			}
		})
	}
	running.Wait()
	// An answer may be half a second old.
	time.Sleep(500 * time.Millisecond)
}
