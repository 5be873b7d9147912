package approvals

import (
	"sync"
	"time"
)

// Close waits this long for reports.
const closeTimeout = 5 * time.Second

// reportTracker keeps a closed gate's connections open for the reports that are under way. Unlike a
// sync.WaitGroup, it lets a report start at any time during the wait.
type reportTracker struct {
	// lifetime replaces the gate's lifetime for reports.
	lifetime *lifetime

	mutex      sync.Mutex
	count      int
	isDraining bool
}

func (r *reportTracker) add(delta int) {
	r.mutex.Lock()
	defer r.mutex.Unlock()
	r.count += delta
	if r.isDraining && r.count == 0 {
		r.lifetime.end()
	}
}

// drain waits for the reports, and cancels those that outlast closeTimeout.
func (r *reportTracker) drain() {
	r.mutex.Lock()
	r.isDraining = true
	hasReports := r.count > 0
	r.mutex.Unlock()
	if hasReports {
		sleep(r.lifetime.ctx, closeTimeout)
	}
	r.lifetime.end()
}
