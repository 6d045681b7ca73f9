package harness

import (
	"fmt"
	"strings"
	"time"

	"rusd/e2e/step"
)

// Cases are taken one after the other, whether one fails or not.
type Cases struct {
	only        *Filter
	ran, failed int
}

// Cases adds --only.
func (f *Flags) Cases() *Cases { return &Cases{only: f.Only("cases")} }

// Run takes the steps of a case if it is wanted, and says how it went.
func (c *Cases) Run(name string, steps func()) {
	if !c.only.Matches(name) {
		return
	}
	c.ran++
	began := time.Now()
	if err := step.Try(steps); err != nil {
		c.failed++
		killAll()
		fmt.Printf("FAIL %s\n     %s\n", name, strings.ReplaceAll(fmt.Sprintf("%.2000s", err), "\n", "\n     "))
		return
	}
	fmt.Printf("ok   %s (%v)\n", name, time.Since(began).Round(time.Millisecond))
}

// End fails if a case did, or if there was none.
func (c *Cases) End() {
	fmt.Printf("%d cases, %d failed\n", c.ran, c.failed)
	if c.failed > 0 || c.ran == 0 {
		step.Failf("%d of %d cases failed", c.failed, c.ran)
	}
}
