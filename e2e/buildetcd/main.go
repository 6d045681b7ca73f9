// Command buildetcd builds the newest etcd of a minor version for a shell script, unless it is there, and prints its path.
package main

import (
	"fmt"
	"os"

	"rusd/e2e/harness"
	"rusd/e2e/step"
)

func main() {
	err := step.Try(func() {
		if len(os.Args) != 3 {
			step.Failf("usage: buildetcd ABSOLUTE-DIRECTORY 3.5|3.6|3.7")
		}
		fmt.Println(harness.BuildEtcd(os.Args[1], os.Args[2]))
	})
	if err != nil {
		fmt.Fprintln(os.Stderr, "buildetcd:", err)
		os.Exit(1)
	}
}
