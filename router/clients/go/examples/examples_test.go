package examples

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"example.invalid/wardlock/router/clients/go/wardlocktest"
)

type process struct {
	*testing.T
	cmd   *exec.Cmd
	lines *bufio.Scanner
}

func (p process) expect(prefix string) {
	p.Helper()
	if !p.lines.Scan() || !strings.HasPrefix(p.lines.Text(), prefix) {
		p.Fatalf("%s printed %q, want %q", p.cmd.Path, p.lines.Text(), prefix)
	}
}

func (p process) wait() {
	p.Helper()
	if err := p.cmd.Wait(); err != nil {
		p.Fatalf("%s: %v", p.cmd.Path, err)
	}
}

func (p process) interrupt() {
	p.Helper()
	p.cmd.Process.Signal(os.Interrupt)
	p.wait()
}

func TestExamples(t *testing.T) {
	server, dir := wardlocktest.New(t), t.TempDir()
	if output, err := exec.Command("go", "build", "-o", dir, "./job", "./leader", "./watcher").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, output)
	}
	start := func(name string) process {
		cmd := exec.CommandContext(t.Context(), filepath.Join(dir, name))
		cmd.Env, cmd.Stderr = []string{"WARDLOCK_SERVER=" + server.URL}, os.Stderr
		stdout, err := cmd.StdoutPipe()
		if err == nil {
			err = cmd.Start()
		}
		if err != nil {
			t.Fatal(err)
		}
		return process{t, cmd, bufio.NewScanner(stdout)}
	}

	job := start("job")
	job.expect("step 1 is done")
	job.expect("step 2 is done")
	job.expect("step 3 is done")
	job.wait()

	first := start("leader")
	first.expect("leading")
	second := start("leader")
	first.interrupt()
	second.expect("leading")
	second.interrupt()

	watcher := start("watcher")
	watcher.expect("watching")
	if _, err := server.Client(t).Put(t.Context(), "limits/web", []byte("100")); err != nil {
		t.Fatal(err)
	}
	watcher.expect("put limits/web 100")
	watcher.interrupt()
}
