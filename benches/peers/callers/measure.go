package main

import (
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const manyCallers = 64

// decisionDelay gives a system time to begin waiting before the verdict arrives.
const decisionDelay = 60 * time.Millisecond

// cyclesPerSecond runs callers in a closed loop.
func cyclesPerSecond(system system, callers int, duration time.Duration) float64 {
	var cycles atomic.Int64
	var group sync.WaitGroup
	start := time.Now()
	for range callers {
		group.Go(func() {
			for time.Since(start) < duration {
				id := rand.Text()
				request := system.ask(id, false)
				request.approve()
				request.finish()
				takeStartTime(id)
				cycles.Add(1)
			}
		})
	}

	group.Wait()
	return float64(cycles.Load()) / time.Since(start).Seconds()
}

// millisecondsToStart returns the median time from sending a verdict until the waiting operation
// starts.
func millisecondsToStart(system system, duration time.Duration) float64 {
	var delays []float64
	for start := time.Now(); time.Since(start) < duration; {
		id := rand.Text()
		request := system.ask(id, true)
		time.Sleep(decisionDelay)

		verdictTime := time.Now()
		request.approve()
		request.finish()
		delays = append(delays, takeStartTime(id).Sub(verdictTime).Seconds()*1000)
	}
	return median(delays)
}

func median(values []float64) float64 {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}
