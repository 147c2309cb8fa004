package main

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
)

// A cli is a command-line program. Each call starts a process, as in a shell script.
type cli struct {
	program string
	// flags name the server.
	flags []string
}

// newCLI takes the program from an environment variable, or else by its name from the PATH.
func newCLI(variable, name string, flags ...string) cli {
	return cli{cmp.Or(os.Getenv(variable), name), flags}
}

// command puts the flags behind the first argument, because `wardlock` takes them only after its command's name.
func (c cli) command(ctx context.Context, arguments ...string) *exec.Cmd {
	command := exec.CommandContext(ctx, c.program, slices.Insert(arguments, 1, c.flags...)...)
	command.Stderr = new(bytes.Buffer)
	return command
}

// output runs the program with this input, and returns what it prints.
func (c cli) output(ctx context.Context, input []byte, arguments ...string) (string, error) {
	command := c.command(ctx, arguments...)
	if input != nil {
		command.Stdin = bytes.NewReader(input)
	}
	output, err := command.Output()
	return string(output), explain(command, err)
}

func (c cli) run(ctx context.Context, input []byte, arguments ...string) error {
	_, err := c.output(ctx, input, arguments...)
	return err
}

// expect checks how often a text occurs in what the program prints.
func (c cli) expect(ctx context.Context, text string, count int, input []byte, arguments ...string) error {
	output, err := c.output(ctx, input, arguments...)
	return expect(strings.Count(output, text), count, err)
}

// interrupt runs the program until it has printed a line, and then presses Ctrl-C.
func (c cli) interrupt(ctx context.Context, arguments ...string) error {
	command := c.command(ctx, arguments...)
	output, err := command.StdoutPipe()
	if err != nil {
		return err
	}
	if err := command.Start(); err != nil {
		return err
	}
	if _, err = bufio.NewReader(output).ReadString('\n'); err == nil {
		err = command.Process.Signal(os.Interrupt)
	}
	_, drained := io.Copy(io.Discard, output)
	return explain(command, errors.Join(err, drained, command.Wait()))
}

// version returns the first line that the program prints for this argument.
func (c cli) version(argument string) string {
	output, _ := exec.Command(c.program, argument).Output()
	line, _, _ := strings.Cut(string(output), "\n")
	return line
}

func explain(command *exec.Cmd, err error) error {
	if err != nil {
		return fmt.Errorf("%.200s: %w: %s", command, err, command.Stderr)
	}
	return nil
}
