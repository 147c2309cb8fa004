// Command porcupine is a second witness for the linearizability checker of `wardlock-loadtest chaos`.
//
// It shares the recorded histories with that checker, but neither the search nor the code of the models.
package main

import (
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"
)

var models = map[string]func(object) (porcupine.Model, []porcupine.Operation){"lock": lockModel, "path": pathModel}

// In the words of `wardlock-loadtest recheck`.
var verdicts = map[porcupine.CheckResult]string{
	porcupine.Ok:      "linearizable",
	porcupine.Illegal: "violation",
	porcupine.Unknown: "undecided",
}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: porcupine WARDLOCK_LOADTEST HISTORIES")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(loadtest, file string) error {
	histories, err := read(file)
	if err != nil {
		return err
	}
	stem := strings.TrimSuffix(file, ".jsonl")
	// These are written again too, which shows that writing does no damage of its own.
	if err := expect("linearizable", loadtest, stem+".intact.jsonl", histories); err != nil {
		return err
	}
	operations := 0
	for _, h := range histories {
		operations += len(h.body.Ops)
	}
	fmt.Printf("both checkers accept %d histories with %d operations\n", len(histories), operations)

	random, total := rand.New(rand.NewPCG(1, 1)), 0
	for _, d := range damages {
		var damaged []history
		for _, h := range histories {
			if h, fits := d.apply(h, random); fits {
				damaged = append(damaged, h)
			}
		}
		if err := expect("violation", loadtest, stem+"."+d.name+".jsonl", damaged); err != nil {
			return err
		}
		fmt.Printf("%6d %s\n", len(damaged), d.name)
		total += len(damaged)
	}
	fmt.Printf("both checkers reject %d damaged histories\n", total)
	return nil
}

// expect writes the histories to the file, and fails unless both checkers reach the verdict for each.
func expect(verdict, loadtest, file string, histories []history) error {
	if len(histories) == 0 {
		return fmt.Errorf("%s has no histories: run `chaos` for longer", file)
	}
	if err := write(file, histories); err != nil {
		return err
	}
	// A violation also makes the command fail, so only missing verdicts count as an error.
	output, err := exec.Command(loadtest, "recheck", file).Output()
	ours := strings.Fields(string(output))
	if len(ours) != len(histories) {
		return fmt.Errorf("`%s recheck %s` gave %d of %d verdicts: %v", loadtest, file, len(ours), len(histories), err)
	}
	var failures []error
	for i, h := range histories {
		model, operations := models[h.kind](h.body)
		theirs := verdicts[porcupine.CheckOperationsTimeout(model, operations, time.Minute)]
		if ours[i] != verdict || theirs != verdict {
			failures = append(failures, fmt.Errorf("%s:%d: expected %s, but Porcupine says %s, and our checker %s",
				file, i+1, verdict, theirs, ours[i]))
		}
	}
	return errors.Join(failures...)
}
