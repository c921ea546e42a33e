// Command moot-porcupine checks the porcupine.jsonl of `moot chaos history` with Porcupine.
//
// It prints Ok, Illegal or Unknown (a timeout), and exits with 0, 1 or 2 respectively. Bad input also exits with 2.
package main

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strconv"
	"time"

	"github.com/anishathalye/porcupine"
)

const timeout = 2 * time.Minute

type input struct {
	Op           string // "append" or "read"
	Key, Element int
}

type output struct {
	Outcome string // "ok", "fail" or "info" (unknown)
	List    []int
}

type record struct {
	ClientId     int
	Input        input
	Output       output
	Call, Return int64
}

// model is one append-only list per key. A state is an encoded list.
var model = porcupine.Model{
	Partition: byKey,
	Init:      func() any { return "" },
	Step: func(state, in, out any) (bool, any) {
		if request := in.(input); request.Op == "append" {
			return true, state.(string) + encode(request.Element)
		}
		return out == state, state
	},
}

func encode(list ...int) string {
	var text []byte
	for _, element := range list {
		text = append(strconv.AppendInt(text, int64(element), 10), ' ')
	}
	return string(text)
}

func byKey(history []porcupine.Operation) (parts [][]porcupine.Operation) {
	lists := map[int][]porcupine.Operation{}
	for _, operation := range history {
		key := operation.Input.(input).Key
		lists[key] = append(lists[key], operation)
	}
	for _, part := range lists {
		parts = append(parts, part)
	}
	return parts
}

func load(path string) (records []record, err error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	decoder := json.NewDecoder(file)
	decoder.DisallowUnknownFields()
	for {
		var next record
		if err := decoder.Decode(&next); err == io.EOF {
			return records, nil
		} else if err != nil {
			return nil, fmt.Errorf("%s, record %d: %w", path, len(records)+1, err)
		}
		records = append(records, next)
	}
}

// effective omits failed operations, and appends with an unknown outcome that no read contains.
// The latter can always be linearized last, but the search would first try all their permutations.
func effective(records []record) (history []porcupine.Operation) {
	seen := map[input]bool{}
	for _, r := range records {
		for _, element := range r.Output.List {
			seen[input{"append", r.Input.Key, element}] = true
		}
	}
	for _, r := range records {
		if r.Output.Outcome == "fail" || r.Output.Outcome == "info" && !seen[r.Input] {
			continue
		}
		history = append(history, porcupine.Operation{
			ClientId: r.ClientId, Input: r.Input, Call: r.Call, Output: encode(r.Output.List...), Return: r.Return,
		})
	}
	return history
}

func fail(reason any) {
	fmt.Fprintln(os.Stderr, reason)
	os.Exit(2)
}

func main() {
	if len(os.Args) != 2 {
		fail("usage: moot-porcupine porcupine.jsonl")
	}
	records, err := load(os.Args[1])
	if err != nil {
		fail(err)
	}
	history := effective(records)
	if len(history) == 0 {
		fail("no operation took effect")
	}
	result := porcupine.CheckOperationsTimeout(model, history, timeout)
	fmt.Println(result)
	os.Exit(map[porcupine.CheckResult]int{porcupine.Ok: 0, porcupine.Illegal: 1, porcupine.Unknown: 2}[result])
}
