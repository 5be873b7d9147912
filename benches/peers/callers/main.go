// Measures an approval cycle on several systems: request, approve, run once and record the result.
//
// The callers and the engines' workers share this process, which favours the engines.
package main

import (
	"context"
	"flag"
	"fmt"
	"log"
	"slices"
	"time"
)

const (
	rounds = 3
	// warmUp is how long each system runs with the most callers before it is measured.
	warmUp = 2 * time.Second
)

var ctx = context.Background()

// A measurement is one row of the comparison.
type measurement struct {
	name string
	run  func(system, time.Duration) float64
}

var measurements = []measurement{
	{"cycles a second, 64 callers", func(s system, d time.Duration) float64 { return cyclesPerSecond(s, manyCallers, d) }},
	{"cycles a second, one caller", func(s system, d time.Duration) float64 { return cyclesPerSecond(s, 1, d) }},
	{"ms from the verdict to the start", millisecondsToStart},
}

func main() {
	authority := flag.String("authority", "", "the `address` of the authority")
	baseline := flag.String("baseline", "", "the `address` of another build of the authority")
	backendToken := flag.String("backend-token", "", "a requester's `token` for the authority")
	approverToken := flag.String("approver-token", "", "an approver's `token` for the authority")
	dbosURL := flag.String("dbos", "", "the `URL` of an empty database for DBOS and the limit")
	restateDir := flag.String("restate", "", "an empty `directory` for Restate's data")
	turn := flag.Duration("turn", 2500*time.Millisecond, "how long a system is measured at a time")
	flag.Parse()

	var systems []system
	if *authority != "" {
		gates := connectGates(*authority, *backendToken, *approverToken)
		systems = append(systems, gates.system("authority", true), gates.system("authority, no result", false))
		if *dbosURL != "" {
			systems = append(systems, gates.limit(*dbosURL))
		}
	}
	if *baseline != "" {
		systems = append(systems, connectGates(*baseline, *backendToken, *approverToken).system("baseline", true))
	}
	if *dbosURL != "" {
		systems = append(systems, startDBOS(*dbosURL))
	}
	if *restateDir != "" {
		server := startRestate(*restateDir)
		defer server.stop()
		systems = append(systems, server.system())
	}
	if len(systems) == 0 {
		log.Fatal("no system to measure: pass -authority, -dbos or -restate")
	}

	for _, system := range systems {
		cyclesPerSecond(system, manyCallers, min(warmUp, *turn))
	}
	for _, measurement := range measurements {
		compare(measurement, systems, *turn)
	}
}

// compare measures the systems by turns, so that a change in the machine's speed affects all of
// them. It prints each system's median and range, and the first system's median divided by it.
func compare(measurement measurement, systems []system, turn time.Duration) {
	values := make([][]float64, len(systems))
	for round := range rounds {
		for position := range systems {
			// Each round starts with another system, because a turn can leave background work behind.
			index := (round + position) % len(systems)
			values[index] = append(values[index], measurement.run(systems[index], turn))
		}
	}

	fmt.Printf("%-34s %8s %8s %8s   %s / this\n", measurement.name, "median", "lowest", "highest", systems[0].name)
	for index, system := range systems {
		own := values[index]
		fmt.Printf("  %-32s %8.1f %8.1f %8.1f   %.2f\n",
			system.name, median(own), slices.Min(own), slices.Max(own), median(values[0])/median(own))
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
